package vsrengine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage/memfs"
)

func (n *node) warnsFull() bool { return strings.Contains(n.E.Status().Warning, "disk is full") }

// fillDisk stops a replica's disk from growing, and proposes commands until the replica
// reports that the disk is full.
func (l *ledger) fillDisk(n *node) {
	l.T.Helper()
	l.pad = strings.Repeat("x", 3<<10)
	defer func() { l.pad = "" }()
	n.fs.Space(0)
	l.Until(string(n.ID)+" reports that its disk is full", func() bool {
		at := l.Leader()
		l.propose(at, 2)
		at.Outcome(l.Ref)
		return n.warnsFull()
	})
}

// checkUnchanged fails if the result of f changes within two seconds.
func (l *ledger) checkUnchanged(what string, f func() any) {
	l.T.Helper()
	was := f()
	time.Sleep(2 * time.Second)
	if is := f(); is != was {
		l.T.Errorf("%s: %v, then %v", what, was, is)
	}
}

// TestFullDiskHandsOver: a replica with a full disk reports the problem and stores nothing new. If
// it is the leader, it hands over the leadership. The other replicas continue. When there is room,
// the replica recovers by itself.
func TestFullDiskHandsOver(t *testing.T) {
	for _, leads := range []bool{true, false} {
		withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
			n := l.startWith(5, leads)
			l.fillDisk(n)
			others := l.Others(n)
			l.commit(5, others...)
			l.checkUnchanged("the number of records, without room on the disk", func() any {
				l.commit(5, others...)
				return n.E.journal.Stats().Records
			})
			l.checkUnchanged("the number of acknowledged commands, without room on the disk", func() any {
				l.commit(5, others...)
				time.Sleep(time.Second)
				for _, p := range l.Leader(others...).E.Status().Peers {
					if p.Node == n.ID {
						return p.Match
					}
				}
				return nil
			})
			if s := n.E.Status(); s.Role == engine.RoleLeader || s.Err != nil || !n.warnsFull() {
				t.Errorf("%s is %s: %s, %v", n.ID, s.Role, s.Warning, s.Err)
			}
			n.fs.Space(-1)
			l.checkAgreement()
			l.Until("there is no warning", func() bool { return n.E.Status().Warning == "" })
			l.makeLeader(n)
			l.checkAgreement()
		})
	}
}

// TestFullDiskStillVotes: a replica with a full disk still votes. So if another of the
// three replicas stops, there is still a leader. But commands must wait until the
// stopped replica is back, because the full disk cannot store them.
func TestFullDiskStillVotes(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		full := l.startWith(5, false)
		l.fillDisk(full)
		old := l.Leader(l.Others(full)...)
		next := l.Others(old, full)[0]
		term := old.E.Status().Term
		l.stop(old)
		l.Until("the replica with the full disk has voted for another one", func() bool {
			s := next.E.Status()
			return s.Term > term && full.E.Status().Term == s.Term
		})
		l.checkUnchanged("the number of records, without room on the disk", func() any { return full.E.journal.Stats().Records })
		l.restart(old)
		l.commit(5, old, next)
		full.fs.Space(-1)
		l.checkAgreement()
	})
}

// TestFullDiskRefusesLargeBatch: a group without large batches takes less than 1 MiB on each disk.
// If a replica's disk has no room for the first large batch, the replica does not accept the batch,
// and still votes.
func TestFullDiskRefusesLargeBatch(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		for _, n := range l.Nodes {
			n.Config.EntryBytesMax, n.Config.Options = 1<<20, nil
		}
		full := l.startWith(5, false)
		if n := full.diskBytes(); n >= 1<<20 {
			t.Errorf("a small group takes %d bytes", n)
		}
		full.fs.Space(0)
		l.pad = strings.Repeat("x", 300<<10)
		old := l.Leader(l.Others(full)...)
		l.commit(8, old)
		l.pad = ""
		l.Until("the full disk is reported", full.warnsFull)
		if n, _ := full.E.journal.Queued(); n > 0 {
			t.Errorf("%d bytes wait for room on the disk", n)
		}
		next := l.Others(old, full)[0]
		term := old.E.Status().Term
		l.stop(old)
		l.Until("the replica with the full disk has voted for another one", func() bool {
			s := next.E.Status()
			return s.Term > term && full.E.Status().Term == s.Term
		})
		l.restart(old)
		full.fs.Space(-1)
		l.checkAgreement()
	})
}

// TestFullDiskAfterPause_extended: a replica pauses while its disk becomes full, and then gets many large
// batches at once. It accepts no more of them than the disk has room for, and still votes.
func TestFullDiskAfterPause_extended(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		for _, n := range l.Nodes {
			n.Config.EntryBytesMax, n.Config.Options = 1<<20, nil
		}
		full := l.startWith(5, false)
		l.pad = strings.Repeat("x", 900<<10)
		l.commit(1) // now every replica reserves room for large batches
		time.Sleep(time.Second)
		full.fs.Space(0)
		goOn := make(chan struct{})
		full.E.enqueue(func() { <-goOn })
		old := l.Leader(l.Others(full)...)
		l.commit(30, old)
		close(goOn)
		l.pad = ""
		l.Until("the full disk is reported", full.warnsFull)
		time.Sleep(time.Second)
		if n, _ := full.E.journal.Queued(); n > 0 {
			t.Errorf("%d bytes wait for room on the disk", n)
		}
		full.fs.Space(-1)
		l.checkAgreement()
	})
}

// TestSmallBatchesDuringReserve: the journal may take a long time to reserve room for large
// batches. In the meantime, the leader commits the waiting commands in small batches.
func TestSmallBatchesDuringReserve(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		for _, n := range l.Nodes {
			n.Config.EntryBytesMax, n.Config.Options = 1<<20, nil
		}
		leader := l.startWith(5, true)
		reserve := make(chan struct{})
		defer close(reserve)
		for _, n := range l.Nodes {
			n.fs.Hook(func(op memfs.Op) error {
				if op.Kind == memfs.Preallocate {
					<-reserve
				}
				return nil
			})
		}
		var commands []string
		for i := range 8 {
			commands = append(commands, fmt.Sprintf("%d%s", i, strings.Repeat("x", 3<<10)))
		}
		for i, ref := range leader.Send(commands...) {
			l.sent[ref] = commands[i]
			if o := leader.Outcome(ref); o.Err != nil {
				t.Error(o.Err)
			}
		}
	})
}

func (n *node) diskBytes() (all int) {
	for _, dir := range []string{"replica", "replica/log", "replica/snap"} {
		names, _ := n.fs.ReadDir(dir)
		for _, name := range names {
			all += len(n.fs.Bytes(dir + "/" + name))
		}
	}
	return all
}

// TestTwoDisksFull: if the disks of a majority are full, nothing is committed and
// nothing is lost. The group continues by itself when one of these disks has room.
func TestTwoDisksFull(t *testing.T) {
	for _, together := range []bool{false, true} {
		withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
			n := l.startWith(5, true)
			a, b := l.Others(n)[0], l.Others(n)[1]
			if together {
				a.fs.Space(0)
			} else {
				l.fillDisk(a)
			}
			b.fs.Space(0)
			l.pad = strings.Repeat("x", 3<<10)
			s := &loadTest{ledger: l}
			for limit := 0; !(a.warnsFull() && b.warnsFull()); limit++ {
				if limit > 3000 {
					t.Fatal("the replicas never reported full disks", l.Describe())
				}
				if at := s.presentLeader(); at != nil {
					l.propose(at, 2)
				}
				time.Sleep(2 * time.Millisecond)
			}
			l.pad = ""
			time.Sleep(2 * time.Second) // let the commands in flight finish
			commits := func() any {
				var most engine.Position
				for _, n := range l.Nodes {
					most = max(most, n.E.Status().Commit)
				}
				return most
			}
			l.checkUnchanged("the commit position, without room on the disks", func() any {
				if at := s.presentLeader(); at != nil {
					l.propose(at, 2)
				}
				return commits()
			})
			b.fs.Space(-1)
			l.commit(5)
			a.fs.Space(-1)
			l.checkAgreement()
		})
	}
}

// TestAllDisksFullAndRestarted: all disks are full, and all replicas crash and restart.
// When there is room again, every acknowledged command is there.
func TestAllDisksFullAndRestarted(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		l.Start()
		l.commit(5)
		for _, n := range l.Nodes {
			n.fs.Space(0)
		}
		l.pad = strings.Repeat("x", 3<<10)
		s := &loadTest{ledger: l}
		s.load(600, func() bool { return l.Nodes[0].warnsFull() && l.Nodes[1].warnsFull() && l.Nodes[2].warnsFull() })
		l.pad = ""
		for range 3 {
			s.background.Wait()
			for _, n := range l.Nodes {
				l.powerCut(n)
			}
			for _, n := range l.Nodes {
				l.restart(n)
			}
			s.load(20, never)
		}
		s.background.Wait()
		for _, n := range l.Nodes {
			n.fs.Space(-1)
		}
		l.checkAgreement()
	})
}

// TestGroupOfOneFull: a single replica with a full disk keeps its data, and continues
// when there is room.
func TestGroupOfOneFull(t *testing.T) {
	withLedger(t, 1, 1, func(t *testing.T, l *ledger) {
		n := l.startWith(5, true)
		n.fs.Space(0)
		l.pad = strings.Repeat("x", 3<<10)
		s := &loadTest{ledger: l}
		s.load(1000, n.warnsFull)
		if !n.warnsFull() {
			t.Fatal("the replica never reported a full disk")
		}
		l.checkUnchanged("the number of records, without room on the disk", func() any { return n.E.journal.Stats().Records })
		s.background.Wait()
		n.fs.Space(-1)
		l.pad = ""
		l.checkAgreement()
	})
}

// TestSnapshotsWithoutRoom: if the disk has no room for a snapshot that a replica takes or
// receives, the replica gives up that snapshot and continues. When there is room again, it
// stores a new snapshot.
func TestSnapshotsWithoutRoom(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		n := l.startWith(5, true)
		n.fs.Space(1)
		if _, err := l.takeSnapshot(n); err == nil {
			t.Error("a snapshot was stored without room")
		}
		l.commit(5)
		n.fs.Space(-1)
		l.mustSnapshot(n)

		behind := l.leaveBehind()
		behind.fs.Space(1)
		l.restart(behind)
		time.Sleep(2 * time.Second)
		l.commit(5, l.Others(behind)...)
		if s := behind.E.Status(); s.Err != nil || len(behind.Host.Installs()) > 0 {
			t.Errorf("with a full disk it is %s, %v, installed %v", s.Role, s.Err, behind.Host.Installs())
		}
		behind.fs.Space(-1)
		l.checkAgreement()
		if len(behind.Host.Installs()) == 0 {
			t.Error("no snapshot was sent, so the test shows nothing")
		}
	})
}
