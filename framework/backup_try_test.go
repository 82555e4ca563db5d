package framework_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/planted"
)

// spareNotes lets a test decide what a restore does.
type spareNotes struct {
	jsonNotes
	restoring func(context.Context) error
}

func (m *spareNotes) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if err := m.restoring(ctx); err != nil {
		return err
	}
	return m.jsonNotes.Restore(ctx, info, r)
}

func TestABackupIsTriedOnASpareMachine_extended(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const plenty, reserve = 1 << 30, 1 << 20
		var free, restores atomic.Int64
		var ways sync.Map // by the name of a node
		free.Store(plenty)
		r := newRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) {
			name := c.Name
			c.Memory = func() service.Room { return service.Room{Size: plenty, Free: free.Load(), Reserve: reserve} }
			restoring := func(ctx context.Context) error {
				restores.Add(1)
				switch way, _ := ways.Load(name); way {
				case "fails":
					return errors.New("a bad note")
				case "grows":
					free.Store(free.Load() / 3)
					<-ctx.Done()
					return ctx.Err()
				}
				return nil
			}
			c.Machines = func(_, _ string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) {
					if way, _ := ways.Load(name); way == "does not start" {
						return nil, errors.New("no process")
					}
					return &spareNotes{jsonNotes{field: "Notes"}, restoring}, nil
				}, nil
			}
		}
		nodes := r.form(4)
		info, err := nodes[0].CreateGroup(r.ctx(time.Minute), service.GroupSpec{Name: "notes", Machine: "plugin:notes", Replicas: 3})
		r.must(err)
		r.propose(nodes[0], "notes", "a")
		leader, followers, others := hosts(t, r, nodes, "notes")
		var archive bytes.Buffer
		_, err = others[0].Backup(r.ctx(time.Minute), "notes", &archive)
		r.must(err)

		for _, c := range []struct {
			ways           [3]string
			free, restores int64
			failure, err   string
		}{
			{free: plenty, restores: 1},
			{ways: [3]string{"fails", "does not start"}, free: plenty, restores: -1},
			{ways: [3]string{"does not start", "fails", "fails"}, free: plenty, restores: 2, failure: "a bad note"},
			{ways: [3]string{"does not start", "does not start", "does not start"}, free: plenty, err: "no process"},
			{free: reserve + 100, err: "too little memory"},
			{ways: [3]string{"grows", "grows", "grows"}, free: plenty, restores: 3, err: "too little memory"},
		} {
			for i, n := range append([]*rigNode{leader}, followers...) {
				ways.Store(n.name, c.ways[i])
			}
			for _, asked := range []*rigNode{others[0], leader} {
				free.Store(c.free)
				restores.Store(0)
				time.Sleep(5 * time.Second) // the nodes measure their memory
				failure, err := asked.TryBackup(r.ctx(time.Minute), info.ID, bytes.NewReader(archive.Bytes()), int64(archive.Len()))
				if (failure == "") != (c.failure == "") || !strings.Contains(failure, c.failure) ||
					(err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) ||
					c.restores >= 0 && restores.Load() != c.restores {
					t.Errorf("%+v on %s: %q, %v, after %d restores", c, asked.name, failure, err, restores.Load())
				}
			}
		}
		if got := r.read(others[0], "notes"); got != "a" {
			t.Errorf("the notes are %q", got)
		}

		leader.ReportUnloadable([]service.UnloadableBackup{{ID: info.ID, Group: "notes", Why: "a bad note"}, {Group: "destroyed"}})
		h, err := others[0].ClusterHealth(r.ctx(time.Minute))
		r.must(err)
		found := slices.DeleteFunc(h.Problems, func(p service.Problem) bool { return p.Name != "backup-unloadable" })
		if h.Well || len(found) != 1 || !strings.HasSuffix(found[0].Text, "a bad note") ||
			!slices.Equal(found[0].Groups, []string{"notes"}) {
			t.Errorf("the problems are %+v", found)
		}

		for inARow, isProblem := range []bool{false, false, true} {
			leader.ReportBackupFailures(inARow)
			h, err := others[0].ClusterHealth(r.ctx(time.Minute))
			r.must(err)
			if slices.ContainsFunc(h.Problems, func(p service.Problem) bool { return p.Name == "backups-fail" }) != isProblem {
				t.Errorf("after %d failures, the problems are %+v", inARow, h.Problems)
			}
		}
	})
}

func TestNoBackupOfADamagedFilePassesItsTrial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, newSharedWorld().driver())
		r.tune = func(c *NodeConfig) {
			c.Machines = func(group, _ string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) { return planted.New(group), nil }, nil
			}
		}
		n := r.form(1)[0]
		for group, fails := range map[string]bool{planted.SoundFile: false, planted.DamagedFile: true} {
			info := r.create(n, group, 1)
			r.propose(n, group, "a")
			time.Sleep(2 * time.Minute) // the file is checked
			var archive bytes.Buffer
			_, err := n.Backup(r.ctx(time.Minute), group, &archive)
			r.must(err)
			failure, err := n.TryBackup(r.ctx(time.Minute), info.ID, bytes.NewReader(archive.Bytes()), int64(archive.Len()))
			if err != nil || (failure != "") != fails || fails && !strings.Contains(failure, "file-damaged") {
				t.Errorf("%s: %q, %v", group, failure, err)
			}
		}
	})
}
