//go:build unix

package pluginsuite

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/examples/queue/jobs"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/plugins"
)

func TestContract_long_python(t *testing.T)          { inPython.contract(t) }
func TestContract_long_typescript(t *testing.T)      { inTypeScript.contract(t) }
func TestQueuesAgree_python(t *testing.T)            { inPython.queuesAgree(t) }
func TestQueuesAgree_typescript(t *testing.T)        { inTypeScript.queuesAgree(t) }
func TestManyTimers_python(t *testing.T)             { inPython.manyTimers(t) }
func TestManyTimers_typescript(t *testing.T)         { inTypeScript.manyTimers(t) }
func TestEdgesOfTheProtocol_python(t *testing.T)     { inPython.edges(t, "use self.entry") }
func TestEdgesOfTheProtocol_typescript(t *testing.T) { inTypeScript.edges(t, "use this.entry") }

func TestSnapshotsInMemoryAreCanonical_python(t *testing.T)      { inPython.promises(t, true) }
func TestStatesInMemoryHaveFingerprints_typescript(t *testing.T) { inTypeScript.promises(t, false) }

// promises checks what a machine in memory says of its snapshots and requests. The ledger has its own format for
// snapshots and commands, and the queue for queries.
func (l language) promises(t *testing.T, isCanonical bool) {
	t.Parallel()
	for project, isCompared := range map[string]bool{l.queue: true, l.ledger: false} {
		_, o := open(t, factory(t, l.packed(t, project)))
		can := o.Capabilities
		if can.CanonicalSnapshots != (isCompared && isCanonical) || can.Fingerprints != (isCompared && !isCanonical) || o.CheckFile != nil || can.TypedCalls {
			t.Errorf("%s has the capabilities %+v", project, o.Capabilities)
		}
		if handlesNotices := project == l.queue; o.Capabilities.BatchedNotices == handlesNotices {
			t.Errorf("%s: batched notices are %v", project, o.Capabilities.BatchedNotices)
		}
	}
	typed := t.TempDir()
	check(t, os.CopyFS(typed, os.DirFS(l.queue)))
	l.edit(t, typed, strings.NewReplacer("def on_query", "def unused", "override onQuery", "unused").Replace)
	if _, o := open(t, factory(t, l.packed(t, typed))); !o.Capabilities.TypedCalls {
		t.Error("a machine without a format of its own does not declare typed calls")
	}
}

func (l language) packed(t testing.TB, project string) string {
	program, err := l.pack(t, project)
	check(t, err)
	path := filepath.Join(t.TempDir(), "plugin")
	check(t, os.WriteFile(path, program, 0o700))
	return path
}

func factory(t testing.TB, path string) fsm.Factory {
	host, err := plugins.New(plugins.Options{RunDir: shortDir(t), Specs: []plugins.Spec{{Name: "m", Path: path, AllowUnpinned: true}}})
	check(t, err)
	t.Cleanup(func() { host.Close() })
	f, err := host.Factory("m")
	check(t, err)
	return f
}

func open(t testing.TB, f fsm.Factory) (fsm.Machine, fsm.Opened) {
	m, err := f(t.Context())
	check(t, err)
	opened, err := m.Open(t.Context())
	check(t, err)
	return m, opened
}

func apply(t testing.TB, m fsm.Machine, b fsm.Batch) []fsm.Result {
	results := make([]fsm.Result, max(len(b.Entries), 1))
	check(t, m.Apply(t.Context(), b, results))
	return results
}

func (l language) contract(t *testing.T) {
	for _, project := range []string{l.queue, l.ledger} {
		t.Run(filepath.Base(project), func(t *testing.T) { fsmtest.Run(t, factory(t, l.packed(t, project)), fsmtest.Options{}) })
	}
}

// queuesAgree gives every language the same commands, and compares all that comes of them with the queue in Go.
func (l language) queuesAgree(t *testing.T) {
	t.Parallel()
	inGo, model := open(t, fsmtest.InProcess(func() fsm.Machine { return jobs.New() }))
	other, opened := open(t, factory(t, l.packed(t, l.queue)))
	if said := opened.Process.Interpreter; !regexp.MustCompile(`^(CPython 3|Node \d+)\.\d+\.\d+`).MatchString(said) {
		t.Errorf("the interpreter is %q", said)
	}
	for command, want := range map[string]bool{
		`{"take":{}}`: true, ` { "done": {"id":1,"attempt":1}}`: true, `{"fail":{"id":1,"attempt":1}}`: true, `{"drop":1}`: true,
		`{"put":{"body":"take"}}`: false, `{"take":{},"put":{"body":""}}`: false, `["take"]`: false, `{}`: false, `null`: false, "\xff": false,
	} {
		for name, m := range map[string]fsm.Machine{"go": inGo, l.name: other} {
			if got := m.(fsm.RoomFreer).FreesRoom(t.Context(), []byte(command)); got != want {
				t.Errorf("%s: FreesRoom(%q) is %v", name, command, got)
			}
		}
	}
	r, now := rand.New(rand.NewPCG(1, 1)), int64(1e18)
	for index := uint64(1); index < 2000; index++ {
		now += r.Int64N(int64(2 * time.Second))
		commands, err := []fsm.Examples{model.Commands, model.Next}[r.IntN(2)](t.Context(), index, 1)
		check(t, err)
		caller := r.Uint64N(4)
		b := fsm.Batch{Time: now, Entries: []fsm.Entry{{Index: index, Time: now, Data: commands[0], Quota: 3000, Caller: fsm.Caller{ID: caller}}}}
		if r.IntN(10) == 0 {
			b = fsm.Batch{Time: now, Notices: []fsm.Notice{{Kind: fsm.NoticeKind(1 + r.IntN(3)), Caller: caller, Call: index - 1}}}
		}
		step := func(m fsm.Machine, o fsm.Opened) string {
			result := apply(t, m, b)[0]
			status, err := m.Query(t.Context(), fsm.Query{})
			check(t, err)
			return fmt.Sprintf("%s %q, due %d, %s, %d bytes, %v", result.Value, result.Err, result.Due, status, o.Size(), result.Out)
		}
		if want, got := step(inGo, model), step(other, opened); got != want {
			t.Fatalf("step %d, %s %v:\ngo: %s\n%s: %s", index, commands[0], b.Notices, want, l.name, got)
		}
	}
	check(t, opened.Invariant(t.Context(), fsm.Step{}))
}

// manyTimers lets many jobs time out just before a command. The host must get their events in parts, as the queue in
// Go makes them, and a query meanwhile must not see some of the timers fired.
func (l language) manyTimers(t *testing.T) {
	t.Parallel()
	const count = 400
	inGo, _ := open(t, fsmtest.InProcess(func() fsm.Machine { return jobs.New() }))
	other, _ := open(t, factory(t, l.packed(t, l.queue)))
	take, put := []byte(`{"take":{}}`), fmt.Appendf(nil, `{"put":{"body":%q}}`, strings.Repeat("x", 50_000))
	b := fsm.Batch{Time: 1}
	for i := range uint64(count) {
		b.Entries = append(b.Entries, fsm.Entry{Index: 2*i + 1, Time: 1, Data: put}, fsm.Entry{Index: 2*i + 2, Time: 1, Data: take})
	}
	apply(t, inGo, b)
	apply(t, other, b)

	b = fsm.Batch{Time: 1e18, Entries: []fsm.Entry{{Index: 2*count + 1, Time: 1e18, Data: take}}}
	var got []fsm.Output
	var status []byte
	var asking sync.WaitGroup
	results := make([]fsm.Result, 1)
	check(t, other.(portion.Streamer).ApplyInPortions(t.Context(), b, results, func(int) error { return nil }, func(_ int, out []fsm.Output) {
		if got == nil {
			asking.Go(func() { status, _ = other.Query(t.Context(), fsm.Query{}) })
		}
		got = append(got, out...)
	}))
	if asking.Wait(); !bytes.Contains(status, []byte(`"taken":1,`)) {
		t.Errorf("after %d early outputs, a query has seen %s", len(got), status)
	}
	results[0].Out = append(got, results[0].Out...)
	check(t, script.Same("go", apply(t, inGo, b)[0], l.name, results[0]))
}

func (l language) edges(t *testing.T, advice string) {
	t.Parallel()
	m, _ := open(t, factory(t, l.packed(t, l.ledger)))
	const now = 1_700_000_000_123_456_789
	entries := []fsm.Entry{{Index: 1, Time: now, Data: []byte("long")}, {Index: 2, Time: now, Data: []byte("id")}, {Index: 3, Time: now, Data: []byte("entropy")}}
	results := apply(t, m, fsm.Batch{Time: now, Entries: entries[:2]})
	var pattern []byte
	for b := range byte(251) {
		pattern = append(pattern, b)
	}
	if r := results[0]; r.Err != "result too large (5242880 > 4194304)" || len(r.Out) != 1 || !bytes.Equal(r.Out[0].Data, slices.Repeat(pattern, 25_000)) {
		t.Errorf("a long result has the error %q, and %d outputs", r.Err, len(r.Out))
	}
	//lint:ignore SA1019 released programs call it
	if got, want := string(results[1].Value), entries[1].ID(); got != want {
		t.Errorf("the id is %s, and in Go %s", got, want)
	}
	if f := m.(fsm.RoomFreer); !f.FreesRoom(t.Context(), []byte("id")) || f.FreesRoom(t.Context(), nil) {
		t.Error("the machine is not asked whether a command frees room")
	}
	err := m.Apply(t.Context(), fsm.Batch{Time: now, Entries: entries[2:]}, make([]fsm.Result, 1))
	if text := fmt.Sprint(err); !strings.Contains(text, advice) || !strings.Contains(text, l.source+":") {
		t.Errorf("real randomness gave %v", err)
	}
}

// BenchmarkQueue puts, takes and finishes jobs, in batches of two sizes. All queues run as plugins.
func BenchmarkQueue(b *testing.B) {
	inGo := filepath.Join(b.TempDir(), "queue")
	run(b, ".", "go", "build", "-o", inGo, "../../examples/queue")
	for _, plugin := range [][2]string{{"go", inGo}, {"python", inPython.packed(b, inPython.queue)}, {"typescript", inTypeScript.packed(b, inTypeScript.queue)}} {
		for _, size := range []int{1, 96} {
			b.Run(fmt.Sprint(plugin[0], "/", size), func(b *testing.B) {
				m, _ := open(b, factory(b, plugin[1]))
				batch, index := fsm.Batch{Time: 1, Entries: make([]fsm.Entry, size)}, uint64(0)
				for b.Loop() {
					for i := range batch.Entries {
						index++
						command := [...]string{fmt.Sprintf(`{"done":{"id":%d,"attempt":1}}`, index-2), `{"put":{"body":"a job"}}`, `{"take":{}}`}[index%3]
						batch.Entries[i] = fsm.Entry{Index: index, Time: 1, Data: []byte(command)}
					}
					if refusal := apply(b, m, batch)[size-1].Err; refusal != "" {
						b.Fatal(refusal)
					}
				}
				b.ReportMetric(float64(index)/b.Elapsed().Seconds(), "commands/s")
			})
		}
	}
}
