package framework_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// A hookedCall is a call of Apply or Restore into a machine "builtin:notes" or "builtin:notes2".
type hookedCall struct {
	node, machine, method string
	number                uint64 // of the state that is loaded, or of the first command
	commands              int
}

// hookedGroup is a group "notes" on three nodes, whose machines call the test's function first.
type hookedGroup struct {
	*rig
	leader    *rigNode
	followers []*rigNode
	disks     map[string]*engine.DiskFaults // by the nodes' names

	refusesSnapshots atomic.Bool            // only those that are for no upgrade
	snapshotsHangIn  atomic.Value           // the name of a machine
	isChecked        atomic.Bool            // machines that start from now on have their states compared
	rotsOn           atomic.Value           // the name of a node on which each command spoils the first note
	beforeWrite      atomic.Pointer[func()] // is taken by the next snapshot

	mu   sync.Mutex
	hook func(context.Context, hookedCall) error
}

func withHookedGroup(t *testing.T, test func(*testing.T, *hookedGroup)) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := &hookedGroup{rig: newRig(t, driver), disks: map[string]*engine.DiskFaults{}}
				g.tune = func(c *NodeConfig) {
					c.DiskFaults = engine.NewDiskFaults()
					g.disks[c.Name] = c.DiskFaults
					c.Machines = func(_, machine string) (fsm.Factory, error) {
						return func(context.Context) (fsm.Machine, error) {
							return &hookedNotes{group: g, node: c.Name, machine: machine}, nil
						}, nil
					}
				}
				nodes := g.form(3)
				g.atLevel(level.Max, nodes...)
				g.create(nodes[0], "notes", 3)
				g.propose(nodes[0], "notes", "saved")
				g.leader, g.followers, _ = hosts(t, g.rig, nodes, "notes")
				test(t, g)
			})
		})
	}
}

func (g *hookedGroup) on(hook func(context.Context, hookedCall) error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.hook = hook
}

func (g *hookedGroup) call(ctx context.Context, c hookedCall) error {
	g.mu.Lock()
	hook := g.hook
	g.mu.Unlock()
	if hook == nil {
		return nil
	}
	return hook(ctx, c)
}

// backUp saves the state "saved", and goes on to "saved later".
func (g *hookedGroup) backUp() []byte {
	var b bytes.Buffer
	_, err := g.leader.Backup(g.ctx(time.Minute), "notes", &b)
	g.must(err)
	g.propose(g.leader, "notes", "later")
	return b.Bytes()
}

func (g *hookedGroup) restore(through *rigNode, backup []byte) error {
	_, err := through.Restore(g.ctx(5*time.Minute), "notes", bytes.NewReader(backup), service.RestoreOptions{})
	return err
}

func (g *hookedGroup) upgrade(through *rigNode, machine string) (service.UpgradeReport, error) {
	return through.Upgrade(g.ctx(5*time.Minute), "notes", machine, service.UpgradeOptions{})
}

func (g *hookedGroup) status(n *rigNode) service.ReplicaStatus {
	s, _ := n.LocalStatus("notes")
	return s
}

func (g *hookedGroup) allHave(state string) {
	g.t.Helper()
	for _, n := range append(g.followers, g.leader) {
		g.eventually(n.name+" has the state "+state, func() bool {
			a, err := n.Query(g.ctx(time.Second), "notes", service.ReadQuery{Consistency: service.Stale, NoForward: true})
			return err == nil && string(a.Value) == state && g.status(n).Machine.State == "running"
		})
	}
}

type hookedNotes struct {
	notes
	group         *hookedGroup
	node, machine string
}

func (m *hookedNotes) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.notes.Open(ctx)
	o.Capabilities.CanonicalSnapshots = m.group.isChecked.Load()
	return o, err
}

func (m *hookedNotes) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if err := m.group.call(ctx, hookedCall{m.node, m.machine, "apply", b.Entries[0].Index, len(b.Entries)}); err != nil {
		return err
	}
	if m.group.rotsOn.Load() == m.node {
		m.mu.Lock()
		m.kept[0] = []byte("rotten")
		m.mu.Unlock()
	}
	return m.notes.Apply(ctx, b, results)
}

func (m *hookedNotes) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if err := m.group.call(ctx, hookedCall{m.node, m.machine, "restore", info.Index, 0}); err != nil {
		return err
	}
	return m.notes.Restore(ctx, info, r)
}

func (m *hookedNotes) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	if _, handover := fsm.HandoverOf(ctx); !handover && m.group.refusesSnapshots.Load() {
		return nil, fsm.ErrUnsavable
	}
	s, err := m.notes.Snapshot(ctx)
	if m.group.snapshotsHangIn.Load() == m.machine {
		s = hungSnapshot{s, ctx.Done()}
	}
	if f := m.group.beforeWrite.Swap(nil); f != nil {
		s = hookedSnapshot{s, *f}
	}
	return s, err
}

type hookedSnapshot struct {
	fsm.Snapshot
	first func()
}

func (s hookedSnapshot) WriteTo(w io.Writer) (int64, error) {
	s.first()
	return s.Snapshot.WriteTo(w)
}

type hungSnapshot struct {
	fsm.Snapshot
	until <-chan struct{}
}

func (s hungSnapshot) WriteTo(io.Writer) (int64, error) {
	<-s.until
	return 0, io.ErrClosedPipe
}

// loadsAfterTrial is true once the group has agreed on a restore, because the numbers then jump.
func (c hookedCall) loadsAfterTrial() bool { return c.method == "restore" && c.number > 1<<40 }

func TestRestoreThatLoadsForLongSucceeds_extended(t *testing.T) {
	for name, c := range map[string]struct {
		leaderLoads time.Duration
		handsOver   bool
	}{"the leader loads a little longer": {5 * time.Second, false}, "the leader loads much longer": {time.Minute, true}} {
		t.Run(name, func(t *testing.T) {
			withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
				backup, term := g.backUp(), g.status(g.leader).Term
				g.on(func(ctx context.Context, call hookedCall) error {
					if call.loadsAfterTrial() && call.node == g.leader.name {
						notify.Sleep(ctx, c.leaderLoads)
						if m := g.status(g.leader).Machine; m.State != "starting" {
							t.Errorf("the machine that loads is %s", m.State)
						}
					} else if call.loadsAfterTrial() {
						notify.Sleep(ctx, 3*time.Second)
					}
					return nil
				})
				g.must(g.restore(g.followers[0], backup))
				if moved := g.status(g.leader).Term != term; moved != c.handsOver {
					t.Errorf("the leadership has moved: %v", moved)
				}
				g.allHave("saved")
			})
		})
	}
}

// The leader would hand over because of the command before the restore, and could then not save the state.
func TestRestoreWaitsForASlowCommand_extended(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		backup, entered := g.backUp(), make(chan struct{})
		g.on(func(ctx context.Context, c hookedCall) error {
			if c.method == "apply" && c.node == g.leader.name {
				close(entered)
				notify.Sleep(ctx, 5*time.Second)
			}
			return nil
		})
		go func() { _, _ = g.leader.Propose(t.Context(), "notes", service.Command{Data: []byte("slow")}) }()
		<-entered
		if r, err := g.restoreWith("notes", backup, service.RestoreOptions{}); err != nil || r.KeptNumber != 3 {
			t.Errorf("%+v, %v", r, err)
		}
		g.allHave("saved")
	})
}

func TestRestoreOutlivesAHandOver_extended(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		backup, term := g.backUp(), g.status(g.leader).Term
		g.on(func(ctx context.Context, c hookedCall) error {
			if c.loadsAfterTrial() && c.node == g.leader.name {
				go func() { _ = g.leader.Transfer(t.Context(), "notes", g.followers[0].name) }()
				notify.Sleep(ctx, 10*time.Second)
			}
			return nil
		})
		if g.must(g.restore(g.leader, backup)); g.status(g.leader).Term == term {
			t.Error("the leadership has not moved")
		}
		g.allHave("saved")
	})
}

func TestLeadershipStaysAmongEquallySlowMachines_extended(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		term := g.status(g.leader).Term
		g.on(func(ctx context.Context, c hookedCall) error {
			each := []time.Duration{1100, 1500, 3000}[c.number%3] * time.Millisecond
			if c.node != g.leader.name {
				each -= each / 4
			}
			notify.Sleep(ctx, each*time.Duration(c.commands))
			return nil
		})
		for range 12 {
			_, err := g.leader.Propose(g.ctx(time.Minute), "notes", service.Command{Data: []byte("import")})
			g.must(err)
		}
		if now := g.status(g.leader).Term; now != term {
			t.Errorf("the term has risen from %d to %d", term, now)
		}
	})
}

func TestRestoreDuringAnUpgrade_extended(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		backup := g.backUp()
		g.on(func(ctx context.Context, c hookedCall) error {
			if c.method != "restore" || c.machine != "builtin:notes2" {
				return nil
			}
			if notify.Sleep(ctx, 5*time.Second); c.number != 2 {
				return errors.New("the new version cannot load the backup")
			}
			return nil
		})
		upgraded := make(chan error, 1)
		go func() { _, err := g.upgrade(g.leader, "builtin:notes2"); upgraded <- err }()
		g.eventually("the upgrade is in the log", func() bool { return g.status(g.leader).Machine.Upgrade != nil })
		err := g.restore(g.followers[0], backup)
		if err == nil || engine.HappenedOf(err) != engine.No || !strings.Contains(err.Error(), "an upgrade has come in between") {
			t.Errorf("the restore: %v", err)
		}
		g.must(<-upgraded)
		g.allHave("saved later")
	})
}

func TestRestoreDuringTheTrialOfAnUpgrade(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		backup, trying, restored := g.backUp(), make(chan struct{}, 8), make(chan struct{})
		g.on(func(_ context.Context, c hookedCall) error {
			if c.machine == "builtin:notes2" && c.node != g.leader.name {
				trying <- struct{}{}
				<-restored
			}
			return nil
		})
		upgraded := make(chan error, 1)
		go func() { _, err := g.upgrade(g.leader, "builtin:notes2"); upgraded <- err }()
		<-trying
		err := g.restore(g.leader, backup)
		close(restored)
		g.must(err)
		if err := <-upgraded; !errors.Is(err, engine.ErrNotUpgraded) || !strings.Contains(err.Error(), "restored") {
			t.Errorf("the upgrade: %v", err)
		}
		g.allHave("saved")
	})
}

// The group has gone from version 1 to 2, and its only replica replays that. So for a while it shows version 1.
func TestUpgradeDoesNotBelieveAReplay_extended(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		n := g.leader
		_, err := n.CreateGroup(g.ctx(time.Minute), service.GroupSpec{Name: "alone", Machine: "builtin:notes", Nodes: []engine.NodeID{n.id}, Replicas: 1})
		g.must(err)
		g.propose(n, "alone", "a")
		g.on(func(ctx context.Context, c hookedCall) error {
			if c.method == "apply" && c.commands == 1 && c.number == 1 {
				notify.Sleep(ctx, 20*time.Second)
			}
			return nil
		})
		g.refusesSnapshots.Store(true)
		_, err = n.Upgrade(g.ctx(time.Minute), "alone", "builtin:notes2", service.UpgradeOptions{})
		g.must(err)
		g.stop(n.name)
		n = g.start(n.name)
		g.eventually("the leader shows the first machine", func() bool {
			s, _ := n.LocalStatus("alone")
			return s.Role == "leader" && s.Machine.Version != "" && s.Machine.Machine == "builtin:notes"
		})
		g.refusesSnapshots.Store(false)
		_, err = n.Upgrade(g.ctx(time.Minute), "alone", "builtin:notes", service.UpgradeOptions{})
		g.must(err)
		g.propose(n, "alone", "b")
		if s, _ := n.LocalStatus("alone"); s.Machine.Machine != "builtin:notes" {
			t.Errorf("the upgrade has succeeded, and the group runs %s", s.Machine.Machine)
		}
	})
}

func (g *hookedGroup) awaitHaltAtRestore() (number uint64) {
	g.t.Helper()
	for _, n := range append(g.followers, g.leader) {
		g.eventually(n.name+" is halted at the restore", func() bool {
			m := g.status(n).Machine
			if m.State == "halted" && m.Halted.Restore {
				number = m.Halted.Number
			}
			return m.State == "halted" && m.Halted.Restore
		})
	}
	return number
}

func failLoads(_ context.Context, c hookedCall) error {
	if c.loadsAfterTrial() {
		return errors.New("only a trial can load it")
	}
	return nil
}

func TestRestoreThatCannotBeLoadedIsCalledOff(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		backup, history := g.backUp(), g.status(g.leader).History
		g.on(failLoads)
		if err := g.restore(g.leader, backup); engine.HappenedOf(err) != engine.Maybe {
			t.Fatalf("the restore: %v", err)
		}
		at := g.awaitHaltAtRestore()
		g.eventually("the status names the way out", func() bool {
			s, _ := g.leader.GroupStatus(g.ctx(time.Second), "notes")
			return strings.Contains(strings.Join(s.Problems, "\n"), "'diarchy group resolve notes --at 3 --skip' cancels the restore")
		})
		g.refusesSnapshots.Store(true) // so that a restart replays the restore
		g.must(g.followers[0].Resolve(g.ctx(time.Minute), "notes", service.Resolution{At: at, Skip: true}))
		if got := g.propose(g.leader, "notes", "on").Token; got.History != history || got.Number != 3 {
			t.Errorf("the next command is %+v", got)
		}
		g.on(nil) // the replay could load it now
		g.stop(g.followers[0].name)
		g.followers[0] = g.start(g.followers[0].name)
		g.allHave("saved later on")
	})
}

func TestRestoreThatCannotBeLoadedIsTriedAgain_extended(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		backup := g.backUp()
		g.on(failLoads)
		_ = g.restore(g.leader, backup)
		g.awaitHaltAtRestore()
		time.Sleep(10 * time.Second) // some tries fail
		g.on(nil)
		g.allHave("saved")
	})
}
