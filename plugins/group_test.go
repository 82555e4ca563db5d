//go:build unix

package plugins_test

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginetest"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

// plugged is a group whose machines are plugins. Each replica has its own plugin host.
type plugged struct {
	*enginetest.Trio
	hosts  [3]*plugins.Host
	refuse [3]atomic.Bool // makes the replica's factory fail
}

// startPlugged starts a group with the first version. The group can be upgraded to the other
// versions.
func startPlugged(t *testing.T, engine engine.Driver, snapshots replica.SnapshotPolicy, versions ...string) *plugged {
	p := &plugged{}
	var specs []plugins.Spec
	for _, v := range versions {
		specs = append(specs, role(t, v))
	}
	for i := range p.hosts {
		p.hosts[i] = newHost(t, plugins.Options{Specs: specs})
	}
	p.Trio = enginetest.StartTrio(t, engine, snapshots, func(i int, name string) fsm.Factory {
		return func(ctx context.Context) (fsm.Machine, error) {
			if p.refuse[i].Load() {
				return nil, errors.New("refused by the test")
			}
			f, err := p.hosts[i].Factory(cmp.Or(name, versions[0]))
			if err != nil {
				return nil, err
			}
			return f(ctx)
		}
	})
	return p
}

// kill sends SIGKILL to the plugin processes of a replica and returns their number.
func (p *plugged) kill(i int) (killed int) {
	for _, s := range p.hosts[i].Status() {
		if offspring.Signal(s.PID, syscall.SIGKILL) == nil {
			killed++
		}
	}
	return killed
}

// adders starts n clients. Each counts up its own key in a session and checks that every answer
// is one more than the previous answer. The function "stop" ends the clients and returns their
// counts.
func (p *plugged) adders(t *testing.T, n int) (stop func() []int64) {
	var wg sync.WaitGroup
	ended := make(chan struct{})
	counts := make([]int64, n)
	for i := range n {
		wg.Go(func() {
			var s service.Session
			binary.LittleEndian.PutUint64(s.ID[:], uint64(i)+1)
			p.OpenSession(s.ID)
			for {
				select {
				case <-ended:
					return
				default:
				}
				s.Seq, s.AckedBelow = s.Seq+1, s.Seq+1
				r := p.Propose(service.Command{Data: kv.Add(key(i), 1), Session: s})
				counts[i]++
				if o, err := kv.DecodeOutcome(r.Value); err != nil || r.Err != "" || o.Number != counts[i] {
					t.Errorf("add %d of client %d: %+v %q %v", counts[i], i, o, r.Err, err)
					return
				}
			}
		})
	}
	return func() []int64 {
		close(ended)
		wg.Wait()
		return counts
	}
}

func key(client int) string { return fmt.Sprintf("client %d", client) }

func (p *plugged) mustHold(t *testing.T, counts []int64) {
	t.Helper()
	p.Level()
	for i, g := range p.Running() {
		for client, want := range counts {
			a, err := g.Query(t.Context(), service.ReadQuery{Data: kv.GetQuery(key(client)), Consistency: service.Stale})
			if err != nil {
				t.Fatal(err)
			}
			if item, _, err := kv.DecodeItem(a.Value); err != nil || string(item.Value) != fmt.Sprint(want) {
				t.Errorf("replica %d: client %d is at %q, %v; %d were answered", i, client, item.Value, err, want)
			}
		}
	}
}

// TestCommandsRunOnceAlthoughPluginsAreKilled kills the plugins of all replicas repeatedly,
// including the leader's, while clients write. Each machine must recover from snapshot and
// log, and every command must be executed exactly once.
func TestCommandsRunOnceAlthoughPluginsAreKilled(t *testing.T) {
	p := startPlugged(t, raftengine.Driver(), replica.SnapshotPolicy{Entries: 300}, "kv")
	leader := p.Leader()
	stop := p.adders(t, 8)
	for round := range 5 {
		i := (leader + round) % 3
		g := p.Group(i)
		was := g.Status().Machine.Restarts
		from := g.Status().Number
		p.Until("the group executes commands", func() bool { return p.Group(p.Leader()).Status().Number > from+20 })
		p.Until("a plugin is killed", func() bool { return p.kill(i) > 0 })
		p.Until("the plugin is back", func() bool {
			s := g.Status().Machine
			return s.Restarts > was && s.State == "running"
		})
	}
	counts := stop()
	p.mustHold(t, counts)
	var snapshot engine.Position
	for _, g := range p.Running() {
		snapshot = max(snapshot, g.EngineStatus().Snapshot)
	}
	if snapshot == 0 {
		t.Error("no snapshot was taken, so no machine was restored from one")
	}
	t.Logf("5 plugins killed; answered: %v", counts)
}

// TestLeaderWithoutPluginHandsOver kills the leader's plugin and prevents a new
// start. Another replica must take over. The old leader must go on storing the log, and
// catch up once its plugin starts.
func TestLeaderWithoutPluginHandsOver(t *testing.T) {
	p := startPlugged(t, raftengine.Driver(), replica.SnapshotPolicy{}, "kv")
	stop := p.adders(t, 4)
	old := p.Leader()
	from := p.Group(old).Status().Number
	p.Until("the group executes commands", func() bool { return p.Group(old).Status().Number > from+20 })
	p.refuse[old].Store(true)
	p.Until("its plugin is killed", func() bool { return p.kill(old) > 0 })
	now := p.Leader(old)
	p.Until("the old leader steps down", func() bool { return p.Group(old).EngineStatus().Role != engine.RoleLeader })
	from = p.Group(now).Status().Number
	p.Until("the group executes commands", func() bool { return p.Group(now).Status().Number > from+20 })
	commit := p.Group(now).EngineStatus().Commit
	p.Until("it stores the log without a machine", func() bool { return p.Group(old).EngineStatus().Last >= commit })
	// It may have handed over while its first plugin was starting, and so not have noticed the loss yet.
	p.Until("it reports the loss", func() bool { return p.Group(old).Status().Machine.Err != "" })
	if s := p.Group(old).Status(); s.Machine.State == "running" || s.Suffrage != "voter" {
		t.Errorf("without a plugin: %+v", s)
	}
	p.refuse[old].Store(false)
	p.mustHold(t, stop())
}

// TestCommandThatKillsEveryPlugin_extended proposes a command that ends the process of every replica.
// The group must halt before that command. When the command is skipped, or executed by
// another version, the group must continue.
func TestCommandThatKillsEveryPlugin_extended(t *testing.T) {
	t.Run("is skipped", func(t *testing.T) {
		r := resolveDeadly(t, raftengine.Driver(), service.Resolution{Skip: true})
		if !strings.Contains(r.Err, "was skipped") {
			t.Errorf("sent again: %+v", r)
		}
	})
	t.Run("is executed by another version", func(t *testing.T) {
		r := resolveDeadly(t, vsrengine.Driver(), service.Resolution{Upgrade: "probe-2"})
		if r.Err != "" || !strings.HasSuffix(string(r.Value), "survived 7") {
			t.Errorf("sent again: %+v, %q", r, r.Value)
		}
	})
}

// resolveDeadly halts a group with a command that crashes every machine, and resolves the
// halt. Then it sends the same command again and returns the answer.
func resolveDeadly(t *testing.T, driver engine.Driver, how service.Resolution) service.Receipt {
	p := startPlugged(t, driver, replica.SnapshotPolicy{}, "probe", "probe-2")
	s := service.Session{ID: service.SessionID{1}, Seq: 1, AckedBelow: 1}
	p.OpenSession(s.ID)
	first := p.Propose(service.Command{Data: []byte("before"), Session: s})
	ctx := eventually.Context(t)
	s.Seq = 2
	var err error
	p.Until("a leader takes the deadly command", func() bool {
		_, err = p.Group(p.Leader()).Propose(ctx, service.Command{Data: []byte("exit 7"), Session: s})
		return !errors.Is(err, engine.ErrNotLeader)
	})
	if !errors.Is(err, engine.ErrMaybe) {
		t.Errorf("the deadly command: %v", err)
	}
	p.Until("every replica is halted", func() bool {
		for _, g := range p.Running() {
			if g.Status().Machine.State != "halted" {
				return false
			}
		}
		return true
	})
	how.At = first.Token.Number + 1
	for _, g := range p.Running() {
		h := g.Status().Machine.Halted
		if saved, err := os.ReadFile(h.File); err != nil || string(saved) != "exit 7" || h.Number != how.At || !strings.Contains(h.Cause, "exit status 7") {
			t.Errorf("%+v, saved %q %v", h, saved, err)
		}
	}
	p.Until("the halt is resolved", func() bool { return p.Group(p.Leader()).Resolve(ctx, how) == nil })
	again := p.Propose(service.Command{Data: []byte("exit 7"), Session: s})
	if !again.Duplicate {
		t.Errorf("sent again: %+v", again)
	}
	s.Seq = 3
	if r := p.Propose(service.Command{Data: []byte("after"), Session: s}); r.Token.Number != how.At+1 || r.Err != "" {
		t.Errorf("after it: %+v", r)
	}
	p.Level()
	return again
}

// TestPluginsAreUpgradedUnderLoad_extended upgrades to a version that works, and to a version that
// cannot restore the state. The failed upgrade must be rolled back. Clients must notice
// neither upgrade.
func TestPluginsAreUpgradedUnderLoad_extended(t *testing.T) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			p := startPlugged(t, driver, replica.SnapshotPolicy{}, "kv", "kv-2", "kv-3")
			stop := p.adders(t, 4)
			for version, want := range map[string]error{"kv-2": nil, "kv-3": engine.ErrNotUpgraded} {
				from := p.Group(p.Leader()).Status().Number
				p.Until("the group executes commands", func() bool { return p.Group(p.Leader()).Status().Number > from+20 })
				p.Until("the upgrade to "+version+" is decided", func() bool {
					ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
					defer cancel()
					_, err := p.Group(p.Leader()).CommitUpgrade(ctx, version, 0)
					return err == want || want != nil && errors.Is(err, want)
				})
			}
			p.mustHold(t, stop())
			for i, g := range p.Running() {
				if m := g.Status().Machine; m.Machine != "kv-2" {
					t.Errorf("replica %d runs %+v", i, m)
				}
				p.Until("the old processes are gone", func() bool {
					s := p.hosts[i].Status()
					return len(s) == 1 && s[0].Name == "kv-2"
				})
			}
		})
	}
}
