package script

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// lease is granted for a minute, with a token that only its state knows. Command 0 takes it, and its token
// returns it. It has at most one fault.
type lease struct {
	fsm.Base
	fault string
	s     leaseState
}

type leaseState struct {
	Token, Last, Holder uint64
	Until               int64
	Out, Granted        int
}

func (m *lease) release() { m.s.Token, m.s.Until, m.s.Out = 0, 0, m.s.Out-1 }

func (m *lease) expire(now int64) {
	if m.s.Token != 0 && (now > m.s.Until || now == m.s.Until && m.fault != "deadline") {
		m.release()
	}
}

func (m *lease) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i, e := range b.Entries {
		if m.fault == "batch" {
			e.Time = b.Time
		}
		switch m.expire(e.Time); {
		case string(e.Data) == "0" && m.s.Token == 0:
			m.s.Granted++
			m.s.Token, m.s.Holder, m.s.Until, m.s.Out = uint64(m.s.Granted)*7919, e.Caller.ID, e.Time+int64(time.Minute), m.s.Out+1
			results[i].Value = fmt.Append(nil, m.s.Token, m.s.Until)
		case string(e.Data) == "0":
		case m.fault == "panic":
			panic("a slip")
		case string(e.Data) == fmt.Sprint(m.s.Token), m.fault == "retry" && string(e.Data) == fmt.Sprint(m.s.Last):
			m.s.Last = m.s.Token
			m.release()
		}
	}
	m.expire(b.Time)
	for _, n := range b.Notices {
		if m.s.Token != 0 && n.EndsCaller(m.s.Holder) && m.fault != "end" {
			m.release()
		}
	}
	results[len(results)-1].Due = m.s.Until
	return nil
}

func (m *lease) invariant(_ context.Context, last fsm.Step) error {
	held := m.s.Token != 0
	switch {
	case m.s.Out < 0:
		return errors.New("returned twice")
	case held && last.Entry.Time >= m.s.Until:
		return errors.New("overdue")
	case held && len(last.Notices) > 0 && last.Notices[0].EndsCaller(m.s.Holder):
		return errors.New("held by nobody")
	}
	return nil
}

func (m *lease) Snapshot(context.Context) (fsm.Snapshot, error) {
	if m.fault == "no snapshots" {
		return nil, fsm.ErrUnsupported
	}
	return fsm.SnapshotJSON(m.s)
}

func (m *lease) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) (err error) {
	before := m.s
	switch m.s, err = fsm.RestoreJSON[leaseState](r); m.fault {
	case "hides": // as if the counter were not in the snapshot
		m.s.Granted = before.Granted
	case "stays":
		m.s.Granted = max(m.s.Granted, before.Granted)
	case "forgets":
		m.s.Granted = 0
	case "negates":
		m.s.Out = -m.s.Out
	}
	return err
}

func leases(fault string) Start {
	return func(context.Context) (Player, error) {
		m := &lease{fault: fault}
		return Player{Machine: m, Opened: fsm.Opened{
			Capabilities: fsm.Capabilities{Ticks: true, Callers: true}, Invariant: m.invariant,
			Next: fsm.Draw(func(*rand.Rand) []byte { return fmt.Append(nil, m.s.Token) }),
		}}, nil
	}
}

func TestFaultsAreFoundShrunkAndReplayed(t *testing.T) {
	for _, c := range []struct {
		r     Runner
		want  string
		steps int
	}{
		{Runner{New: leases("retry")}, "returned twice", 3},
		{Runner{New: leases("deadline")}, "overdue", 2},
		{Runner{New: leases("end")}, "held by nobody", 2},
		{Runner{New: leases("batch")}, "the answers differ", 2},
		{Runner{New: leases("forgets")}, "the answers differ", 4},
		{Runner{New: leases("negates")}, "returned twice", 2},
		{Runner{New: leases("panic")}, "a slip", 1},
		{Runner{New: leases("forgets"), Old: leases("")}, "the field Granted", 2},
		{Runner{New: leases("negates"), Old: leases("")}, "returned twice", 2},
		{Runner{New: leases("forgets"), Old: leases(""), DropFields: []string{"Granted"}}, "the new version answers", 4},
	} {
		err := c.r.Search(t.Context(), 1, 3000)
		if err == nil && c.r.Old != nil {
			err = c.r.SearchDifference(t.Context(), 1, 3000)
		}
		f, ok := errors.AsType[*Failure](err)
		if !ok {
			t.Errorf("%s is not found: %v", c.want, err)
			continue
		}
		if f = c.r.Shrink(t.Context(), f); len(f.Script) > c.steps || !strings.Contains(f.Error(), c.want) {
			t.Errorf("expected %q in %d steps:\n%v", c.want, c.steps, f)
		}
		s, err := Parse(f.File())
		if err != nil {
			t.Fatal(err)
		}
		story, _, _ := strings.Cut(f.Error(), "goroutine")
		if again := c.r.Play(t.Context(), s); !strings.HasPrefix(fmt.Sprint(again), story) {
			t.Errorf("found:\n%v\nreplayed:\n%v", f, again)
		}
	}
}

func TestParallelSearchReportsTheSameFault(t *testing.T) {
	for _, fault := range []string{"retry", "deadline", "end", "forgets"} {
		for seed := range uint64(5) {
			var alone, together [][]byte
			want := Runner{New: leases(fault), Sent: appendingTo(&alone)}.Search(t.Context(), seed, 3000)
			got := Runner{New: leases(fault), Sent: appendingTo(&together), Parallel: 8}.Search(t.Context(), seed, 3000)
			if len(alone) == 0 || !reflect.DeepEqual(alone, together) {
				t.Errorf("%s, seed %d: one script at a time has sent %d commands, and eight %d", fault, seed, len(alone), len(together))
			}
			if want == nil || fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("%s, seed %d: one script at a time gives\n%v\nand eight give\n%v", fault, seed, want, got)
			}
		}
	}
}

// A tally starts leases, and counts their starts and ends.
type tally struct {
	fault          string
	starts, closes int
}

type countedLease struct {
	*lease
	closes *int
}

func (m countedLease) Close() error {
	*m.closes++
	return nil
}

func (a *tally) start(ctx context.Context) (Player, error) {
	a.starts++
	p, err := leases(a.fault)(ctx)
	p.Machine = countedLease{p.Machine.(*lease), &a.closes}
	return p, err
}

// lateSearch is Search, except that the scripts on new machines pass without being run.
func lateSearch(ctx context.Context, r Runner, seed uint64, commands int) error {
	passed := 0
	return r.eachScript(seed, commands, func(r Runner, w *writer) error {
		if passed < scriptsOnNewMachines {
			passed++
			return nil
		}
		return r.perform(ctx, true, func(x *run) error { return w.write(ctx, x) })
	})
}

func TestReusedMachinesShowTheSameFault(t *testing.T) {
	for _, fault := range []string{"retry", "deadline", "end", "batch", "forgets", "negates", "hides"} {
		for seed := range uint64(3) {
			machines := &tally{fault: fault}
			want := lateSearch(t.Context(), Runner{New: leases(fault)}, seed, 6000)
			got := lateSearch(t.Context(), Runner{New: machines.start, Reuse: true}, seed, 6000)
			if want == nil || fmt.Sprint(got) != fmt.Sprint(want) || machines.closes != machines.starts {
				t.Errorf("%s, seed %d: new machines give\n%v\nand %+v give\n%v", fault, seed, want, machines, got)
			}
		}
	}
}

func TestARoundOfScriptsStartsTwoMachines(t *testing.T) {
	const twoRounds = 3 * 1140
	machines := new(tally)
	err := lateSearch(t.Context(), Runner{New: machines.start, Reuse: true}, 1, twoRounds)
	if err != nil || machines.starts != 4 || machines.closes != 4 {
		t.Errorf("%+v: %v", machines, err)
	}
}

// Other checks find a machine that a restore does not empty, and one without snapshots is correct.
func TestAFaultOfReuseAloneDoesNotCount(t *testing.T) {
	for _, fault := range []string{"stays", "no snapshots"} {
		machines := &tally{fault: fault}
		r := Runner{New: machines.start, Reuse: true}
		if err := lateSearch(t.Context(), r, 1, 2000); err != nil || machines.closes != machines.starts {
			t.Errorf("%+v: %v", machines, err)
		}
	}
}

func appendingTo(all *[][]byte) func([][]byte) {
	return func(commands [][]byte) { *all = append(*all, commands...) }
}

func TestCommandsForTheOldVersionDoNotCountAsSent(t *testing.T) {
	const commands = 500
	var alone, upgraded [][]byte
	err := errors.Join(
		Runner{New: leases(""), Sent: appendingTo(&alone)}.Search(t.Context(), 1, commands),
		Runner{New: leases(""), Old: leases(""), Sent: appendingTo(&upgraded)}.Search(t.Context(), 1, commands))
	if err != nil || len(alone) != commands || len(upgraded) == 0 || len(upgraded) >= commands {
		t.Errorf("%d commands count, and %d with upgrades: %v", len(alone), len(upgraded), err)
	}
}

func TestCorrectMachinePasses(t *testing.T) {
	alone, upgraded := Runner{New: leases("")}, Runner{New: leases(""), Old: leases("")}
	if err := errors.Join(alone.Search(t.Context(), 1, 5000), upgraded.Search(t.Context(), 1, 5000), upgraded.SearchDifference(t.Context(), 1, 5000)); err != nil {
		t.Error(err)
	}
}

func TestOldVersionsFaultIsNoFailure(t *testing.T) {
	if err := (Runner{New: leases(""), Old: leases("panic")}).SearchDifference(t.Context(), 1, 70); !errors.Is(err, ErrOld) {
		t.Error(err)
	}
}

func TestImpossibleScriptsAreRefused(t *testing.T) {
	for _, text := range []string{"jump", "restore it", "tick at -1s", "tick at 0s, ended 1 0", "tick at 1s, gone 1 0", `command 0 at 0s by 0 "" ""`, `and 1 at 0s by 0 "" "a" b`} {
		if _, err := Parse([]byte(fileHead + "\n" + text)); err == nil || !strings.HasPrefix(err.Error(), "line 2") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func FuzzFile(f *testing.F) {
	for _, s := range []string{"", "a \"b\"\t", "`\x00\xff\r\n", "tick at 1s, 200 1 2"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = Parse([]byte(fileHead + "\n" + text))
		want := Script{
			{Kind: Joined, Entry: fsm.Entry{Index: 3, Time: FirstTime + 1001, Data: []byte(text), Caller: fsm.Caller{ID: 2, Name: text}}},
			{Kind: Tick, Entry: fsm.Entry{Time: FirstTime + 1e17 - 1}, Notices: []fsm.Notice{{Kind: 200, Caller: 1, Call: 2}, {Kind: fsm.AllCallersEnded}}},
			{Kind: Restore},
		}
		if got, err := Parse(want.File(text)); err != nil || !reflect.DeepEqual(got, want) {
			t.Error(got, err)
		}
	})
}

func TestAScriptMayBeginWithAState(t *testing.T) {
	s := Script{
		{Kind: State, Entry: fsm.Entry{Index: 7, Time: 5, Data: []byte("\xff\n`")}, Name: "a b", Version: "1"},
		{Kind: Command, Entry: fsm.Entry{Index: 8, Time: 5, Data: []byte(`x" quota 1`), Quota: 9}},
	}
	if got, err := Parse(s.File("")); err != nil || !reflect.DeepEqual(got, s) {
		t.Errorf("%v, %+v from\n%s", err, got, s.File(""))
	}
	for _, wrong := range []Script{{s[0], s[0]}, {s[0], {Kind: Command, Entry: fsm.Entry{Index: 7, Time: 5}}}} {
		if _, err := Parse(wrong.File("")); err == nil {
			t.Errorf("accepted:\n%s", wrong.File(""))
		}
	}
}

func TestScriptsAsEditorsSaveThem(t *testing.T) {
	const text = fileHead + "\r\ncommand 1 at 1s by 0 \"\" `grün`\r\n"
	utf16 := []byte{0xff, 0xfe}
	for _, r := range text {
		utf16 = append(utf16, byte(r), 0)
	}
	for _, file := range []string{"\ufeff" + text, string(utf16), strings.ReplaceAll(text, "\n", "")} {
		if s, err := Parse([]byte(file)); err != nil || len(s) != 1 || string(s[0].Data) != "grün" {
			t.Errorf("%q: %v, %v", file, s, err)
		}
	}
}
