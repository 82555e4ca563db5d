package embedding

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/raftengine/raftfsm"
)

// ported is a raft.FSM that counts its commands.
type ported struct{ count, closes atomic.Int64 }

type portedSnapshot int64

func (p *ported) Apply(*raft.Log) any                 { return p.count.Add(1) }
func (p *ported) Snapshot() (raft.FSMSnapshot, error) { return portedSnapshot(p.count.Load()), nil }

func (p *ported) Restore(r io.ReadCloser) error {
	var n int64
	_, err := fmt.Fscan(r, &n)
	p.count.Store(n)
	return err
}

func (portedSnapshot) Release() {}

func (s portedSnapshot) Persist(sink raft.SnapshotSink) error {
	_, err := fmt.Fprint(sink, int64(s))
	return err
}

// factory returns the same FSM each time.
func (p *ported) factory(context.Context) (fsm.Machine, error) {
	return raftfsm.New(p, raftfsm.Options{Name: "ported", Close: func() error { p.closes.Add(1); return nil }})
}

func got[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func withOneFSM(t *testing.T, test func(*testing.T, diarchy.Config, *diarchy.Node, *diarchy.Group[string, int], *ported)) {
	for _, name := range []string{"raft", "vsr"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			one, c := new(ported), config(t.TempDir(), "n1", 1)
			c.Machines = map[string]fsm.Factory{"ported": one.factory, "next": one.factory}
			n := open(t, c)
			g := got(diarchy.OpenGroup[string, int](within(t), n, diarchy.GroupSpec{Name: "ported", Engine: name}))(t)
			got(g.Propose(within(t), ""))(t)
			test(t, c, n, g, one)
		})
	}
}

func TestNoTrialTouchesTheOnlyFSM(t *testing.T) {
	withOneFSM(t, func(t *testing.T, _ diarchy.Config, n *diarchy.Node, g *diarchy.Group[string, int], one *ported) {
		ctx, node := within(t), n.Framework()
		var backup bytes.Buffer
		got(node.Backup(ctx, "ported", &backup))(t)
		got(g.Propose(ctx, ""))(t)
		id := got(node.GroupStatus(ctx, "ported"))(t).ID
		if _, err := node.TryBackup(ctx, id, bytes.NewReader(backup.Bytes()), int64(backup.Len())); !strings.Contains(fmt.Sprint(err), "in use") {
			t.Errorf("the trial of a backup: %v", err)
		}
		if _, err := node.Upgrade(ctx, "ported", "builtin:next", service.UpgradeOptions{}); !strings.Contains(fmt.Sprint(err), "in use") {
			t.Errorf("an upgrade: %v", err)
		}
		if one.count.Load() != 2 || one.closes.Load() != 0 {
			t.Fatalf(mark.Unsafe+"the FSM has %d commands, and was closed %d times", one.count.Load(), one.closes.Load())
		}
		if report := got(node.Restore(ctx, "ported", &backup, service.RestoreOptions{}))(t); report.NotTried == "" {
			t.Errorf("the restore does not say that it had no trial: %+v", report)
		}
		if count := got(g.Propose(ctx, ""))(t); count != 2 {
			t.Errorf("after the restore and a command, the FSM has %d", count)
		}
	})
}

func TestUsedFSMAsksForARestart(t *testing.T) {
	withOneFSM(t, func(t *testing.T, c diarchy.Config, n *diarchy.Node, _ *diarchy.Group[string, int], one *ported) {
		got(0, n.Close())(t)
		node := open(t, c).Framework()
		eventually.True(t, "the replica asks for a restart", func() bool {
			if one.count.Load() != 1 {
				t.Fatal(mark.Unsafe + "the FSM got a command twice")
			}
			s, _ := node.LocalStatus("ported")
			return strings.Contains(s.Machine.Err, "restart the process")
		})
	})
}

func TestOnlyANewNodeRefusesARaftDirectory(t *testing.T) {
	used, fresh := config(t.TempDir(), "n1", 1), config(t.TempDir(), "n1", 1)
	got(0, open(t, used).Close())(t)
	for _, c := range []diarchy.Config{used, fresh} {
		got(0, errors.Join(os.MkdirAll(c.Dir, 0o700), os.WriteFile(filepath.Join(c.Dir, "raft.db"), nil, 0o600)))(t)
	}
	open(t, used)
	if _, err := diarchy.Open(t.Context(), fresh); !strings.Contains(fmt.Sprint(err), "raft.db") {
		t.Errorf("got %v", err)
	}
	if files := got(os.ReadDir(fresh.Dir))(t); len(files) != 1 {
		t.Errorf("the directory has %v", files)
	}
}
