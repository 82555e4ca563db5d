package vsrengine

import (
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/storage/memfs"
)

// TestFailedWriteStopsTheReplica: a failed write or sync is never retried. The replica
// stops at once with the reason, and the other replicas continue. After a restart on a
// working disk, the stopped replica has every entry that it had acknowledged.
func TestFailedWriteStopsTheReplica(t *testing.T) {
	for _, leads := range []bool{true, false} {
		for kind, word := range map[memfs.Kind]string{memfs.Write: "write", memfs.Sync: "sync"} {
			for _, file := range []string{"log/", "record"} {
				t.Run(fmt.Sprintf("leads %t %s of %s", leads, word, file), func(t *testing.T) {
					withLedger(t, 3, 1, func(t *testing.T, l *ledger) { l.failsOnce(leads, kind, file) })
				})
			}
		}
	}
}

func (l *ledger) failsOnce(leads bool, kind memfs.Kind, file string) {
	t := l.T
	n := l.startWith(5, leads)
	var failed atomic.Bool // several goroutines of the journal use the file system
	var after atomic.Int64
	n.fs.Hook(func(op memfs.Op) error {
		switch {
		case op.Kind != memfs.Write && op.Kind != memfs.Sync && op.Kind != memfs.Preallocate && op.Kind != memfs.Rename:
		case failed.Load():
			after.Add(1)
		case op.Kind == kind && strings.Contains(filepath.ToSlash(op.Name), file):
			failed.Store(true)
			return syscall.EIO
		}
		return nil
	})
	l.propose(l.Leader(), 3)
	if file == "record" {
		_ = l.Leader().E.Transfer(t.Context(), "")
	}
	if why := n.untilStopped(); !strings.Contains(why, "storage failed") || !strings.Contains(why, syscall.EIO.Error()) {
		t.Errorf("%s stopped with: %s", n.ID, why)
	}
	l.commit(5, l.Others(n)...)
	l.stop(n)
	if more := after.Load(); more > 0 {
		t.Errorf("%d more writes after the failed write", more)
	}
	n.fs.Hook(nil)
	n.fs = n.fs.Crash(l.rng) // drop unsynced data
	l.restart(n)
	l.checkAgreement()
}

// TestHungDisk: a leader whose disk hangs loses leadership, and becomes a follower when
// the disk answers again. A follower's hung disk does not affect the group.
func TestHungDisk(t *testing.T) {
	for _, leads := range []bool{true, false} {
		withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
			n := l.startWith(5, leads)
			hung := make(chan struct{})
			n.fs.Hang(hung)
			l.propose(l.Leader(), 3)
			l.Until(string(n.ID)+" reports that its storage hangs", func() bool { return strings.Contains(n.E.Status().Warning, "has not returned") })
			l.commit(5, l.Others(n)...)
			if s := n.E.Status(); s.Role == engine.RoleLeader || s.Err != nil {
				t.Errorf("%s is %s, %v", n.ID, s.Role, s.Err)
			}
			n.fs.Hang(nil)
			close(hung)
			l.checkAgreement()
			l.Until("there is no warning", func() bool { return n.E.Status().Warning == "" })
		})
	}
}

// TestUnreadableAtStart: blocks with read errors are handled like other damage, in
// every file.
func TestUnreadableAtStart(t *testing.T) {
	t.Parallel()
	s := saveDisks(t, 3)
	told := 0
	for i := range s.disks {
		blocks := map[string]bool{}
		for _, r := range regionsOf(t, s.disks[i]) {
			block := r.from / segBlock * segBlock
			key := fmt.Sprint(r.file, block)
			turn := !blocks[key] && len(blocks)%3 == i
			if blocks[key] = true; !turn {
				continue
			}
			s.run(t, uint64(block), func(t *testing.T, l *ledger) {
				logs := l.captureLogs()
				n := l.Nodes[i]
				n.fs.Unreadable(r.file, int64(block), segBlock)
				l.Start()
				l.checkAgreement()
				l.untilHealed(n)
				told += len(logs[n].damage())
				l.mustSnapshot(n)
				l.checkAgreement()
				if t.Failed() {
					t.Fatalf("unreadable: block %d of %s", block, r.file)
				}
			})
		}
	}
	if told == 0 {
		t.Error("damage was never logged")
	}
}

// TestUnreadableWhileRunning: a block becomes unreadable while the replica runs. The
// replica notices when it reads the block's entry for a peer, and repairs the entry.
func TestUnreadableWhileRunning(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		logs := l.captureLogs()
		l.Start()
		l.commit(3)
		lead := l.Leader()
		behind, whole := l.Others(lead)[0], l.Others(lead)[1]
		l.stop(behind)
		from := l.lastOp(lead) + 1
		l.commit(80, lead, whole)
		for _, r := range regionsOf(t, lead.idleDisk()) {
			if r.what == fmt.Sprintf("op %d, body", from+1) {
				lead.fs.Unreadable(r.file, int64(r.from), int64(r.n))
			}
		}
		whole.Faults.Cut(behind.ID, streamnet.BothWays)
		behind.Start()
		l.checkAgreement()
		if lines := logs[lead].damage(); len(lines) == 0 {
			t.Error("damage was not logged")
		}
		l.untilHealed(lead)
	})
}
