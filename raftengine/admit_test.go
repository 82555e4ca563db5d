package raftengine

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
	"github.com/hashicorp/raft"
)

// A follower stores entries, but its answer is lost. When the leader repeats its request, the
// follower's log no longer has the entry before them.
func TestLostAnswer(t *testing.T) {
	for _, c := range []struct{ installs, restarts bool }{{true, false}, {true, true}, {false, false}, {false, true}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, g *cluster) { loseAnAnswer(t, g, c.installs, c.restarts) })
		})
	}
}

// If "installs" is false, the leader has its whole log, and the follower compacts its own.
func loseAnAnswer(t *testing.T, c *cluster, installs, restarts bool) {
	var armed atomic.Bool
	stored, resume := make(chan struct{}), make(chan struct{})
	c.tap(func(conn net.Conn, _ bool, b []byte) (int, error) {
		n, err := conn.Write(b)
		if bytes.Contains(b, []byte("unanswered")) && armed.Swap(false) {
			close(stored)
			<-resume
			return n, net.ErrClosed
		}
		return n, err
	})
	c.option(trailingLogsOption, "0").option(logStoreOption, storeBolt).Start()
	l := c.Leader()
	f, third := c.Others(l)[0], c.Others(l)[1]
	f.Stop()
	for _, s := range []string{"a", "b"} {
		if l.Write(numbered(s, 10)...); installs {
			l.Snapshot(s)
		}
	}
	last := l.Write("x", "y", "unanswered")
	third.Host.UntilThrough(last)
	armed.Store(true)
	f.Start()
	<-stored
	f.Host.UntilThrough(last)
	for _, at := range []engine.Position{last - 2, last - 1} {
		if !installs && f.E.Snapshot(f.ctx(within), at, text("own")) != nil {
			t.Error("the follower took no snapshot")
		}
	}
	if restarts {
		f.Stop()
		f.Start()
	}
	close(resume)
	third.Stop()
	f.Host.UntilThrough(c.Leader(l).Write("needs the follower"))
	if got := f.E.installs.Load(); got > 1 {
		t.Errorf("it installed %d snapshots", got)
	}
}

func TestSkipCovered(t *testing.T) {
	for _, c := range []struct{ prev, count, wantPrev, wantCount uint64 }{
		{0, 3, 0, 0}, {0, 12, 0, 2}, {7, 3, 0, 0}, {7, 5, 0, 2}, {10, 0, 0, 0}, {10, 2, 0, 2}, {11, 2, 11, 2},
	} {
		req := &raft.AppendEntriesRequest{PrevLogEntry: c.prev, Entries: entries(1, c.prev+1, c.prev+c.count), LeaderCommitIndex: 99}
		skipCovered(req, 10)
		if req.PrevLogEntry != c.wantPrev || uint64(len(req.Entries)) != c.wantCount || c.wantCount > 0 && req.Entries[0].Index != max(c.prev, 10)+1 {
			t.Errorf("%+v: %d entries after %d", c, len(req.Entries), req.PrevLogEntry)
		}
		if c.wantPrev == 0 && req.LeaderCommitIndex != c.prev+c.count {
			t.Errorf("%+v: it commits up to %d", c, req.LeaderCommitIndex)
		}
	}
}

// A delayed snapshot must neither undo applied entries nor delete acknowledged ones. The follower
// confirms it, so that a leader that still waits for it goes on.
func TestSnapshotThatIsNotNeeded(t *testing.T) {
	for _, restarted := range []bool{false, true} { // after a restart it has applied nothing
		bubble(t, 3, func(t *testing.T, c *cluster) {
			c.Start()
			l := c.Leader()
			f, term := c.Others(l)[0], uint64(l.E.Status().Term)
			at := l.Write(numbered("x", 20)...)
			last := l.Write(numbered("y", 20)...)
			f.Host.UntilThrough(last)
			if restarted {
				c.Close()
				f.Start()
			}
			sender := c.add("", nil)
			sender.Start()
			req := &raft.InstallSnapshotRequest{
				RPCHeader:       raft.RPCHeader{ProtocolVersion: 3, ID: []byte(l.ID), Addr: []byte(l.ID)},
				SnapshotVersion: 1, Term: term, LastLogIndex: uint64(at), LastLogTerm: term,
				Configuration: raft.EncodeConfiguration(configurationOf(c.First)), ConfigurationIndex: 1, Size: 5,
			}
			var resp raft.InstallSnapshotResponse
			err := sender.E.trans.net.InstallSnapshot(raft.ServerID(f.ID), raft.ServerAddress(f.ID), req, &resp, bytes.NewReader([]byte("state")))
			if err != nil || !resp.Success {
				t.Errorf("restarted %v: the answer is %+v, %v", restarted, resp, err)
			}
			if s := f.E.Status(); s.First != 1 || s.Last != last || s.Snapshot != 0 {
				t.Errorf("restarted %v: status afterwards: %+v", restarted, s)
			}
		})
	}
}

// After an answer, the transport reads the next request from the snapshot's connection. So a replica
// that stops must not answer while raft still reads the snapshot.
func TestStopWhileASnapshotArrives(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		f, term := c.Others(l)[0], uint64(l.E.Status().Term)
		req := &raft.InstallSnapshotRequest{
			RPCHeader:       raft.RPCHeader{ProtocolVersion: 3, ID: []byte(l.ID), Addr: []byte(l.ID)},
			SnapshotVersion: 1, Term: term, LastLogIndex: 99, LastLogTerm: term,
			Configuration: raft.EncodeConfiguration(configurationOf(c.First)), ConfigurationIndex: 1, Size: 5,
		}
		data, sender := io.Pipe()
		defer sender.Close()
		answer := make(chan raft.RPCResponse, 1)
		go f.E.admitOne(raft.RPC{Command: req, Reader: data, RespChan: answer})
		must(sender.Write([]byte("st")))
		f.E.Stop(nil)
		synctest.Wait()
		if len(answer) > 0 {
			t.Errorf("it has answered: %v", (<-answer).Error)
		}
	})
}

// loseACommand lets two replicas commit a command. Then the disk of one is rolled back, and the
// group goes on without the other, which is returned with the group's new leader.
func loseACommand(t *testing.T, c *cluster, leave func(keeper *node)) (keeper, leader *node) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c.option(trailingLogsOption, "0").Start()
	keeper = c.Leader()
	absent, rolledBack := c.Others(keeper)[0], c.Others(keeper)[1]
	rolledBack.Host.UntilThrough(keeper.Write("old"))
	rolledBack.Stop()
	image := t.TempDir()
	check(os.CopyFS(image, os.DirFS(rolledBack.Config.Dir)))
	rolledBack.Start()
	absent.Stop()
	c.Leader(keeper).Write(append(numbered("a", 8), "acknowledged")...)
	rolledBack.Stop()
	leave(keeper)
	check(os.RemoveAll(rolledBack.Config.Dir))
	check(os.CopyFS(rolledBack.Config.Dir, os.DirFS(image)))
	absent.Start()
	rolledBack.Start()
	return keeper, c.Leader(absent, rolledBack)
}

func TestContradictedReplicaStops(t *testing.T) {
	for name, way := range map[string]struct {
		leave, back func(keeper *node)
	}{
		"it kept running": {(*node).Cut, (*node).Heal},
		"it was stopped":  {(*node).Stop, (*node).Start},
		"it was killed": {func(n *node) {
			time.Sleep(commitNoteEvery + time.Millisecond)
			n.E.committed.writing.Lock()
			n.E.committed.path = "" // Close writes no note
			n.E.committed.writing.Unlock()
			n.Stop()
		}, (*node).Start},
		"only its snapshot knows": {func(n *node) {
			n.Snapshot("with the command")
			n.Stop()
			_ = os.Remove(filepath.Join(n.Config.Dir, commitNoteFile))
		}, (*node).Start},
	} {
		for group, goOn := range map[string]func(leader *node){
			"shorter log": func(*node) {},
			"longer log":  func(l *node) { l.Write(numbered("b", 20)...) },
			"snapshot": func(l *node) {
				for _, s := range []string{"b", "c"} {
					l.Write(s)
					l.Snapshot(s)
				}
			},
		} {
			t.Run(name+"/"+group, func(t *testing.T) {
				bubble(t, 3, func(t *testing.T, c *cluster) {
					keeper, leader := loseACommand(t, c, way.leave)
					goOn(leader)
					way.back(keeper)
					c.Until("it stops", func() bool { return engine.IsContradicted(keeper.E.Status().Err) })
					keeper.Stop()
					log := must(openLog(storeJournal, &keeper.Config))
					defer log.Close()
					var l raft.Log
					if err := log.GetLog(must(log.LastIndex()), &l); err != nil || string(l.Data) != "acknowledged" {
						t.Errorf("its log ends with %q, %v", l.Data, err)
					}
				})
			})
		}
	}
}

// An operator's recovery begins a new incarnation, in which committed entries may be replaced.
func TestRecoveryMayReplaceCommittedEntries(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		keeper, _ := loseACommand(t, c, (*node).Stop)
		c.Close()
		for _, n := range c.Nodes {
			n.Config.Group.Incarnation++
		}
		c.Start()
		keeper.Host.UntilThrough(c.Leader().Write("new"))
		if got := keeper.Host.Data(); !slices.Equal(got, []string{"old", "new"}) {
			t.Errorf("it has executed %v", got)
		}
	})
}

// A former leader may lack committed entries. Its delayed request stops nobody.
func TestFormerLeaderContradictsNobody(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		f, last := c.Others(l)[0], l.Write("a")
		f.Host.UntilThrough(last)
		req := &raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte(l.ID), Addr: []byte(l.ID)}, Term: 1, PrevLogEntry: uint64(last), PrevLogTerm: 1,
		}
		var resp raft.AppendEntriesResponse
		if err := l.E.trans.net.AppendEntries(raft.ServerID(f.ID), raft.ServerAddress(f.ID), req, &resp); err != nil || resp.Success {
			t.Errorf("the answer is %+v, %v", resp, err)
		}
	})
}

func TestContradicts(t *testing.T) {
	termAt := func(index uint64) uint64 { return map[uint64]uint64{8: 3}[index] }
	for theirs, want := range map[entryID]bool{
		{}: false, {Term: 5, Index: 10}: false, {Term: 6, Index: 10}: true, {Term: 4, Index: 10}: true,
		{Term: 4, Index: 11}: true, {Term: 5, Index: 11}: false, {Term: 6, Index: 11}: false, // the last may lack the entry, but that cannot be known
		{Term: 3, Index: 8}: false, {Term: 4, Index: 8}: true, {Term: 5, Index: 2}: false, {Term: 6, Index: 2}: true,
	} {
		if got := contradicts(theirs, entryID{Term: 5, Index: 10}, termAt); got != want {
			t.Errorf("%+v: %v", theirs, got)
		}
	}
}

// A note counts only if it is intact and the replica still has its entry.
func TestCommitNote(t *testing.T) {
	dir, at := directory{storage.OS, t.TempDir()}, entryID{Term: 3, Index: 9}
	n := newCommitNote(dir, 1, nil)
	n.advance(at)
	n.close()
	load := func(term uint64) entryID {
		n := newCommitNote(dir, 1, nil)
		n.load(func(uint64) uint64 { return term })
		n.close()
		return n.last()
	}
	if load(3) != at || load(0) != (entryID{}) {
		t.Errorf("with the entry %v, without it %v", load(3), load(0))
	}
	whole := must(os.ReadFile(n.path))
	for i := range whole {
		flipped := bytes.Clone(whole)
		flipped[i] ^= 1
		for _, b := range [][]byte{flipped, whole[:i]} {
			if err := os.WriteFile(n.path, b, 0o600); err != nil || load(3) != (entryID{}) {
				t.Errorf("the note %x counts, or: %v", b, err)
			}
		}
	}
}

func TestNearestEntry(t *testing.T) {
	req := &raft.AppendEntriesRequest{PrevLogEntry: 4, PrevLogTerm: 1}
	if got := nearestEntry(req, 9); got != (entryID{Term: 1, Index: 4}) {
		t.Errorf("without entries: %+v", got)
	}
	req.Entries = entries(2, 5, 7)
	for index, want := range map[uint64]entryID{3: {Term: 1, Index: 4}, 6: {Term: 2, Index: 6}, 9: {Term: 2, Index: 7}} {
		if got := nearestEntry(req, index); got != want {
			t.Errorf("nearest to %d: %+v", index, got)
		}
	}
}
