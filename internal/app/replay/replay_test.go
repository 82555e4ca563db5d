package replay_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/replay"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
)

// rig has the group "g" of diaries on three nodes, and a fourth node without a replica.
type rig struct {
	t      *testing.T
	ctx    context.Context
	engine string
	nodes  []*framework.Node
	node   *framework.Node // the fourth
	group  *client.Group
}

// asInProduction returns the version that a name such as "plugin:diary@1" has.
func asInProduction(machine string) (fsm.Factory, error) {
	return version(machine[len(machine)-1:]), nil
}

func only(v string) replay.Program {
	return func(string) (fsm.Factory, error) { return version(v), nil }
}

func onEachEngine(t *testing.T, test func(*testing.T, *rig)) {
	for name, options := range map[string]map[string]string{"raft": {"trailing_logs": "0"}, "vsr": nil} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				r, cluster := &rig{t: t, ctx: ctx, engine: name}, noderig.New(t)
				var addrs []string
				var ids []engine.NodeID
				for i := range 4 {
					m := cluster.Serve(framework.NodeConfig{
						Name: fmt.Sprint("n", i+1), Engines: map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()},
						Machines: func(_, machine string) (fsm.Factory, error) { return asInProduction(machine) },
					}, server.Config{Version: "test"})
					r.nodes, r.node, addrs, ids = append(r.nodes, m.Node), m.Node, append(addrs, m.Info.ClientAddr), append(ids, m.Info.ID)
				}
				cluster.Form()
				eventually.NoError(t, "the group is created", func() error {
					_, err := r.node.CreateGroup(ctx, service.GroupSpec{
						Name: "g", Engine: name, Options: options, Machine: "plugin:diary@1", Nodes: ids[:3], Limits: service.Limits{CommandBytes: 4000},
					})
					return err
				})
				c, err := client.New(client.Config{Addresses: addrs, Dial: cluster.Dial})
				r.must(err)
				t.Cleanup(func() { _ = c.Close() })
				r.group = c.Group("g")
				r.rest()
				test(t, r)
			})
		})
	}
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// rest lets deadlines pass, and all replicas catch up and compare their digests.
func (r *rig) rest() { time.Sleep(10 * time.Second) }

// send returns the receipt of the last command.
func (r *rig) send(in service.Session, commands ...string) (last service.Receipt) {
	r.t.Helper()
	for _, c := range commands {
		var err error
		last, err = r.node.Propose(r.ctx, "g", service.Command{Data: []byte(c), Session: in})
		r.must(err)
	}
	return last
}

func (r *rig) propose(commands ...string) service.Receipt {
	return r.send(service.Session{}, commands...)
}

func (r *rig) open(id byte, o service.SessionOptions) service.SessionID {
	r.t.Helper()
	r.must(r.node.OpenSession(r.ctx, "g", service.SessionID{id}, o))
	return service.SessionID{id}
}

// filler is more commands than an engine keeps before its older snapshot.
var filler = slices.Repeat([]string{"f"}, 100)

func (r *rig) snapshots() {
	r.t.Helper()
	r.rest()
	for _, n := range r.nodes[:3] {
		_, err := n.TakeSnapshot(r.ctx, "g")
		r.must(err)
	}
	r.rest()
}

func (r *rig) state() string {
	r.t.Helper()
	a, err := r.group.Query(r.ctx, nil, client.ReadOptions{})
	r.must(err)
	return string(a.Value)
}

func (r *rig) read(file []byte) *replica.Export {
	r.t.Helper()
	x, err := replica.OpenExport(r.ctx, bytes.NewReader(file))
	r.must(err)
	return x
}

// export goes through the client port.
func (r *rig) export() *replica.Export {
	r.t.Helper()
	r.rest()
	var file bytes.Buffer
	rep, err := r.group.Export(r.ctx, &file)
	r.must(err)
	x := r.read(file.Bytes())
	if e := rep.GetExport(); rep.Number != x.Number || rep.Bytes != int64(file.Len()) || e.GetAfterNumber() != x.Export.AfterNumber || e.GetTime() != x.Export.Time {
		r.t.Fatalf("the report %v is not that of the file: %+v", rep, x.Export)
	}
	return x
}

// A played is a run that has stopped.
type played struct {
	*replay.Run
	err   error
	steps []replay.Step
	story string // the commands, notices and notes
	state string
}

func (r *rig) play(x *replica.Export, o replay.Options) *played {
	r.t.Helper()
	p := &played{}
	if o.Program == nil {
		o.Program = asInProduction
	}
	o.Dir, o.Each = r.t.TempDir(), func(s replay.Step) {
		if p.steps = append(p.steps, s); len(s.Notices) > 0 {
			p.story += s.Step.String() + "; "
		} else if s.Kind != script.Tick {
			p.story += string(s.Data) + s.Note + "; "
		}
	}
	var err error
	p.Run, err = replay.Start(r.ctx, x, o)
	r.must(err)
	r.t.Cleanup(p.Close)
	p.err = p.Play(r.ctx)
	state, err := p.Query(r.ctx, nil)
	r.must(err)
	p.state = string(state)
	return p
}

// expectProduction replays an export, which must tell a story that ends so, and reach the group's state.
func (r *rig) expectProduction(x *replica.Export, story string) *played {
	r.t.Helper()
	p := r.play(x, replay.Options{})
	agreed, differs := p.Agreement()
	if p.err != nil || !strings.HasSuffix(p.story, story) || p.state != r.state() || agreed != x.Number || differs != 0 {
		r.t.Fatalf("%v; state %s, the group's %s; agreed up to %d of %d, differs at %d; story %q, expected %q", p.err, p.state, r.state(), agreed, x.Number, differs, p.story, story)
	}
	return p
}

func (p *played) faultAt() uint64 {
	if f, ok := errors.AsType[*replay.Fault](p.err); ok && f.Step != nil {
		return f.Step.Index
	}
	return 0
}

func TestTheMachineGetsWhatProductionGot(t *testing.T) {
	onEachEngine(t, func(t *testing.T, r *rig) {
		alice := r.open(1, service.SessionOptions{Name: "alice"})
		if again := r.send(service.Session{ID: alice, Seq: 1}, "a", "a"); !again.Duplicate {
			t.Fatal("the retry is none")
		}
		r.must(r.group.SetQuota(r.ctx, 1<<20))
		r.propose("remind")
		r.rest()
		r.must(r.node.CloseSession(r.ctx, "g", alice, 0))
		if _, err := r.node.Propose(r.ctx, "g", service.Command{Data: []byte("late"), Session: service.Session{ID: alice, Seq: 2}}); !errors.Is(err, engine.ErrSessionExpired) {
			t.Fatal(err)
		}
		r.send(service.Session{ID: r.open(2, service.SessionOptions{Timeout: 5 * time.Second}), Seq: 1}, "wait")
		r.rest()
		r.propose("b")

		x := r.export()
		p := r.expectProduction(x, "a; remind; the notice that caller 1 has ended; wait; the notice that caller 3 has ended; b; ")
		remind := slices.IndexFunc(p.steps, func(s replay.Step) bool { return string(s.Data) == "remind" })
		if tick := p.steps[remind+1]; x.Export.AfterNumber != 0 || tick.Kind != script.Tick || tick.Time < p.steps[remind].Time+int64(time.Second) {
			t.Errorf("it begins after %d, and has %+v for the deadline", x.Export.AfterNumber, tick)
		}
		if i := slices.IndexFunc(p.steps, func(s replay.Step) bool { return s.Index == 1 }); p.steps[i].Caller != (fsm.Caller{ID: 1, Name: "alice"}) {
			t.Errorf("the caller is %+v", p.steps[i].Caller)
		}
	})
}

func TestAnExportBeginsWithTheOldestSnapshot(t *testing.T) {
	onEachEngine(t, func(t *testing.T, r *rig) {
		s := r.open(1, service.SessionOptions{})
		r.propose(filler...)
		r.snapshots()
		r.send(service.Session{ID: s, Seq: 1}, "b")
		r.snapshots()
		r.propose("c")
		r.snapshots()
		r.send(service.Session{ID: s, Seq: 1}, "b") // only the snapshot tells that it is a retry
		r.send(service.Session{ID: s, Seq: 2}, "d")
		x := r.export()
		if p := r.expectProduction(x, "c; d; "); x.Export.AfterNumber != 101 || x.Export.AfterTime == 0 {
			t.Errorf("%+v: %s", x.Export, p.story)
		}
		for want, o := range map[string]replay.Options{"begins after 101": {UntilNumber: new(uint64(1))}, "begins at 2000": {UntilTime: 1}} {
			o.Program = asInProduction
			if _, err := replay.Start(r.ctx, x, o); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, expected %q", err, want)
			}
		}
	})
}

func TestAfterASwitchOfEngines(t *testing.T) {
	onEachEngine(t, func(t *testing.T, r *rig) {
		s := r.open(1, service.SessionOptions{})
		r.send(service.Session{ID: s, Seq: 1}, "a")
		_, err := r.group.SwitchEngine(r.ctx, client.SwitchOptions{Engine: map[string]string{"raft": "vsr", "vsr": "raft"}[r.engine], Wait: true})
		r.must(err)
		r.send(service.Session{ID: s, Seq: 1}, "a")
		r.propose("b", "remind")
		if p := r.expectProduction(r.export(), "b; remind; "); strings.Contains(p.story, "a;") {
			t.Errorf("the retry has run: %s", p.story)
		}
	})
}

func TestAcrossAnUpgrade(t *testing.T) {
	onEachEngine(t, func(t *testing.T, r *rig) {
		r.propose("odd")
		r.rest()
		_, err := r.group.Upgrade(r.ctx, "plugin:diary@2")
		r.must(err)
		r.propose("odd")
		x := r.export()
		r.expectProduction(x, "odd; the group changes to machine plugin:diary@2; odd; ")
		if !slices.Equal(x.Machines, []string{"plugin:diary@1", "plugin:diary@2"}) {
			t.Errorf("the machines are %v", x.Machines)
		}
		for v, want := range map[string][2]uint64{"1": {1, 2}, "2": {0, 1}} {
			if agreed, differs := r.play(x, replay.Options{Program: only(v)}).Agreement(); [2]uint64{agreed, differs} != want {
				t.Errorf("version %s alone agrees up to %d and differs at %d, expected %v", v, agreed, differs, want)
			}
		}
	})
}

// The backup of a replay undoes a command. The next export has that restore.
func TestUndoAndAcrossARestore(t *testing.T) {
	onEachEngine(t, func(t *testing.T, r *rig) {
		good := r.propose("a", "b")
		r.propose("bad")
		var backup bytes.Buffer
		_, err := r.play(r.export(), replay.Options{UntilNumber: &good.Token.Number}).Backup(&backup)
		r.must(err)
		restored, err := r.group.RestoreSnapshot(r.ctx, &backup)
		r.must(err)
		r.propose("c")

		x := r.export()
		r.expectProduction(x, fmt.Sprintf("a; b; bad; a backup is restored, and the numbers go on after %d; the notice that all callers have ended; c; ", restored.Number))
		s, err := r.play(x, replay.Options{UntilNumber: &restored.Number}).Script(r.ctx)
		r.must(err)
		if _, err := script.Parse(s.File("")); err != nil || !bytes.Contains(s[0].Data, good.Value) {
			t.Errorf("%v; the restored state is not that with %s:\n%s", err, good.Value, s.File(""))
		}
		if p := r.play(x, replay.Options{UntilNumber: new(uint64(4))}); p.err == nil || !strings.Contains(p.err.Error(), "jump over it") {
			t.Errorf("a number that was never given out: %v", p.err)
		}
	})
}

func (r *rig) poison() {
	ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
	defer cancel()
	if _, err := r.node.Propose(ctx, "g", service.Command{Data: []byte("poison")}); err == nil {
		r.t.Fatal("the poison has no effect")
	}
	r.rest()
}

func TestACommandThatHaltsTheGroup(t *testing.T) {
	onEachEngine(t, func(t *testing.T, r *rig) {
		r.propose("a")
		r.poison()
		x := r.export()
		if p := r.play(x, replay.Options{}); p.faultAt() != 2 || !x.Export.Unexecuted || !strings.Contains(p.err.Error(), "poisoned") {
			t.Errorf("%v, %+v", p.err, x.Export)
		}
		if p := r.play(x, replay.Options{Program: only("2")}); p.err != nil || p.story != "a; poison; " {
			t.Errorf("the mended version: %v, %s", p.err, p.story)
		}

		r.must(r.group.Skip(r.ctx, 2))
		r.propose("b")
		x = r.export()
		r.expectProduction(x, "a; the group has skipped command 2; b; ")
		if p := r.play(x, replay.Options{UntilNumber: new(uint64(2))}); p.faultAt() != 2 {
			t.Errorf("up to the skipped command: %v", p.err)
		}
	})
}

func TestACommandThatAnotherVersionHasExecuted(t *testing.T) {
	onEachEngine(t, func(t *testing.T, r *rig) {
		r.propose("odd")
		r.poison()
		r.must(r.group.UpgradeAt(r.ctx, 2, "plugin:diary@2"))
		r.propose("odd")
		x := r.export()
		r.expectProduction(x, "odd; the group changes to machine plugin:diary@2; poison; odd; ")
		if len(x.Machines) != 2 {
			t.Errorf("the machines are %v", x.Machines)
		}
	})
}

func TestWhereAReplayStops(t *testing.T) {
	onEachEngine(t, func(t *testing.T, r *rig) {
		r.send(service.Session{ID: r.open(1, service.SessionOptions{}), Seq: 1}, "wait")
		r.must(r.group.SetQuota(r.ctx, 1<<20))
		second := r.propose("wake")
		time.Sleep(time.Second)
		between := time.Now()
		time.Sleep(time.Second)
		r.propose("odd", "break", "z")
		x := r.export()

		for _, o := range []replay.Options{{UntilNumber: new(uint64(2))}, {UntilTime: between.UnixNano()}} {
			if p := r.play(x, o); p.err != nil || p.story != "wait; wake; " {
				t.Errorf("%v, %s", p.err, p.story)
			} else if o.UntilNumber != nil && p.state != string(second.Value) {
				t.Errorf("the state is %s, the group's was %s", p.state, second.Value)
			}
		}
		if p := r.play(x, replay.Options{UntilNumber: new(uint64(6)), SkipInvariant: true}); p.err == nil || !strings.Contains(p.err.Error(), "ends with 5") {
			t.Errorf("beyond the end: %v", p.err)
		}
		if p := r.play(x, replay.Options{Program: only("2"), Against: only("1")}); p.faultAt() != 3 || !errors.Is(p.err, script.ErrDiffers) {
			t.Errorf("beside another version: %v", p.err)
		}
		broken := r.play(x, replay.Options{Against: only("1")})
		if broken.faultAt() != 4 || !errors.Is(broken.err, script.ErrBroken) {
			t.Errorf("with the invariant: %v", broken.err)
		}

		test := func(p *played, v string) error {
			saved, err := p.Script(r.ctx)
			r.must(err)
			s, err := script.Parse(saved.File(""))
			r.must(err)
			if last := p.steps[len(p.steps)-1]; fmt.Sprint(s[1].Entry) != fmt.Sprint(last.Entry) || last.Quota == 0 {
				t.Errorf("the script has %+v for %+v", s[1].Entry, last.Entry)
			}
			return script.Runner{New: func(ctx context.Context) (p script.Player, err error) {
				p.Machine = &diary{version: v}
				p.Opened, err = p.Machine.Open(ctx)
				return p, err
			}}.Play(r.ctx, s)
		}
		if err := test(broken, "1"); !errors.Is(err, script.ErrBroken) {
			t.Errorf("the script of the fault: %v", err)
		}
		r.must(test(broken, "2"))
		r.must(test(r.play(x, replay.Options{UntilNumber: new(uint64(2))}), "1")) // it answers a call from before its state
	})
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(b []byte) (int, error) { return f(b) }

// While a reader does not read, the group goes on, takes snapshots, and drops the log that the export has.
func TestASlowReaderStallsNothing(t *testing.T) {
	onEachEngine(t, func(t *testing.T, r *rig) {
		last := r.propose("a", "b")
		status, err := r.node.GroupStatus(r.ctx, "g")
		r.must(err)
		leader := r.nodes[slices.IndexFunc(r.nodes, func(n *framework.Node) bool { return n.Self().ID == status.Leader })]
		var file bytes.Buffer
		_, err = leader.Export(r.ctx, "g", writerFunc(func(b []byte) (int, error) {
			for i := 0; i < 3 && file.Len() == 0; i++ {
				r.propose(filler...)
				r.snapshots()
			}
			return file.Write(b)
		}))
		r.must(err)
		if p := r.play(r.read(file.Bytes()), replay.Options{}); p.err != nil || p.state != string(last.Value) {
			t.Errorf("%v, %s", p.err, p.story)
		}

		file.Reset()
		_, err = r.node.Export(r.ctx, "g", &file) // it has no replica
		r.must(err)
		if x := r.read(file.Bytes()); x.Number != 302 || x.Export.AfterNumber == 0 {
			t.Errorf("up to %d, %+v", x.Number, x.Export)
		}
		if _, err := r.node.Export(r.ctx, service.SystemGroup, &file); !errors.Is(err, engine.ErrInvalid) {
			t.Errorf("the system group: %v", err)
		}
	})
}
