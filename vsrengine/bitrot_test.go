package vsrengine

import (
	"errors"
	"fmt"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// TestBothCopiesFlipped: some files hold two copies of their content. If both copies
// are damaged, the replica refuses to start with a specific error. The other replicas
// continue.
func TestBothCopiesFlipped(t *testing.T) {
	t.Parallel()
	s := saveDisks(t, 3)
	for i := range s.disks {
		for file, want := range map[string]error{"format": journal.ErrFormatDamaged, "boot": journal.ErrBootDamaged, "record": journal.ErrRecordDamaged} {
			s.run(t, uint64(i), func(t *testing.T, l *ledger) {
				n := l.Nodes[i]
				for _, r := range regionsOf(t, n.fs) {
					if r.file == path.Join("replica", file) {
						l.corrupt(n.fs, r)
					}
				}
				if err := n.TryStart(); !errors.Is(err, want) {
					t.Errorf("%s with both copies of %s damaged: %v", n.ID, file, err)
				}
				for _, o := range l.Others(n) {
					o.Start()
				}
				l.checkAgreement(l.Others(n)...)
			})
		}
	}
}

// TestGroupOfOneFlipped damages one region of a file in a group with one replica. If the replica
// needs this region, its start returns a specific error, because there is no other copy. If not,
// the replica starts. It must never pass wrong data to its host.
func TestGroupOfOneFlipped(t *testing.T) {
	t.Parallel()
	s := saveDisks(t, 1)
	refused := map[string]int{}
	for k, r := range regionsOf(t, s.disks[0]) {
		s.run(t, uint64(k), func(t *testing.T, l *ledger) {
			n := l.Nodes[0]
			l.corrupt(n.fs, r)
			err := n.TryStart()
			switch {
			case err == nil:
				l.checkAgreement()
			case errors.Is(err, vsr.ErrNoCopy):
				refused[path.Ext(r.file)]++
			default:
				t.Errorf("%s: refused with an unspecific error: %v", r, err)
			}
			if t.Failed() {
				t.Fatal(r)
			}
		})
	}
	if t.Logf("refused: %v", refused); refused[".seg"] == 0 {
		t.Error("no damage was refused")
	}
}

// TestEntriesDamagedWhileRunning: the entries of a running leader are damaged. The leader
// notices the damage when it reads these entries for a follower, and gets good copies
// from the third replica.
func TestEntriesDamagedWhileRunning(t *testing.T) {
	t.Parallel()
	for i := range 3 {
		withLedger(t, 3, uint64(i), func(t *testing.T, l *ledger) {
			logs := l.captureLogs()
			l.Start()
			l.commit(3)
			lead := l.Nodes[i]
			l.makeLeader(lead)
			behind, whole := l.Others(lead)[0], l.Others(lead)[1]
			l.stop(behind)
			from := l.lastOp(lead) + 1
			l.commit(80, lead, whole) // so many commands that the first of them are no longer in memory
			corrupted := 0
			for k, what := range []string{"prefix", "header", "body", "body", "header", "prefix"} {
				corrupted += l.corruptOp(lead, from+vsr.Op(k), what)
			}
			if corrupted != 6 {
				t.Fatalf("%d regions were found, expected 6", corrupted)
			}
			whole.Faults.Cut(behind.ID, streamnet.BothWays) // only the leader can send the entries
			behind.Start()
			l.checkAgreement()
			whole.Heal()
			l.checkAgreement()
			if lines := logs[lead].damage(); len(lines) == 0 {
				t.Error("damage was not logged")
			}
			l.untilHealed(lead)
			l.stop(lead)
			lead.Start()
			l.checkAgreement()
			if lines := logs[lead].damage(); len(lines) > 0 {
				t.Errorf("damage after healing and a restart: %q", lines)
			}
		})
	}
}

func (l *ledger) makeLeader(n *node) {
	l.T.Helper()
	l.Until(string(n.ID)+" leads", func() bool {
		at := l.Leader()
		if at != n {
			_ = at.E.Transfer(l.T.Context(), n.ID)
		}
		return l.Leader() == n
	})
}

func (l *ledger) lastOp(n *node) (op vsr.Op) {
	l.T.Helper()
	if err := n.E.runInLoop(func() error { op = n.E.core.Where().Head; return nil }); err != nil {
		l.T.Fatal(err)
	}
	return op
}

// corruptOp corrupts one part of each record of an op: its prefix, header or body. It returns the
// number of corrupted records.
func (l *ledger) corruptOp(n *node, op vsr.Op, what string) (found int) {
	l.T.Helper()
	for _, r := range regionsOf(l.T, n.idleDisk()) {
		if r.what == fmt.Sprintf("op %d, %s", op, what) {
			l.corrupt(n.fs, r)
			found++
		}
	}
	return found
}

// TestReadingDamagedEntries: a host reads committed entries whose records are damaged.
// It gets an error and never wrong data. When the replica has repaired the records, the
// same call succeeds.
func TestReadingDamagedEntries(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		logs := l.captureLogs()
		l.Start()
		l.commit(3)
		for _, n := range l.Nodes {
			n.E.applied.mu.Lock()
			n.E.applied.max = 1 // forces bodies to be read from the journal
			n.E.applied.mu.Unlock()
		}
		from := l.lastOp(l.Leader()) + 1
		l.commit(4)
		l.checkAgreement()
		for k, n := range l.Nodes {
			if l.corruptOp(n, from+vsr.Op(k), "body") == 0 {
				t.Fatal("no body was corrupted")
			}
		}
		for _, n := range l.Nodes {
			l.Until(string(n.ID)+" returns all entries", func() bool {
				for at := n.E.Status().First; ; {
					entries, through, err := n.E.Entries(at, 1)
					if err != nil {
						return false
					}
					if len(entries) == 0 {
						return true
					}
					at = through + 1
				}
			})
			if lines := logs[n].damage(); len(lines) == 0 {
				t.Errorf("%s: damage was not logged", n.ID)
			}
			l.untilHealed(n)
		}
		l.checkAgreement()
	})
}

// TestSnapshotDamagedWhileRunning: reading a damaged snapshot returns an error. After
// that, the previous snapshot is used, if there is one. A new snapshot can be taken at
// the same position.
func TestSnapshotDamagedWhileRunning(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		logs := l.captureLogs()
		l.Start()
		l.commit(3)
		l.checkAgreement()
		before := l.mustSnapshot(l.Nodes[0])
		l.commit(3)
		l.checkAgreement()
		for i, n := range l.Nodes {
			at := l.mustSnapshot(n)
			l.corruptSnapshot(n, "payload")
			if got, payload, err := enginerig.ReadSnapshot(n.E); err == nil {
				t.Errorf("%s: a damaged snapshot at %d was read: %q", n.ID, got, payload)
			}
			l.Until(string(n.ID)+" has lost its snapshot", func() bool { return n.E.Status().Snapshot < at })
			if lines := logs[n].damage(); len(lines) == 0 {
				t.Errorf("%s: damage was not logged", n.ID)
			}
			if i == 0 {
				l.checkSnapshot(n, before)
			} else if got, _, err := enginerig.ReadSnapshot(n.E); !errors.Is(err, engine.ErrNoSnapshot) {
				t.Errorf("%s: after the only snapshot was lost, there is one at %d, %v", n.ID, got, err)
			}
			if got := l.mustSnapshot(n); got != at {
				t.Errorf("%s: the new snapshot is at %d, expected %d", n.ID, got, at)
			}
			l.checkSnapshot(n, at)
		}
		l.checkAgreement()
	})
}

// checkSnapshot fails unless the newest snapshot holds the state at a position.
func (l *ledger) checkSnapshot(n *node, at engine.Position) {
	l.T.Helper()
	got, payload, err := enginerig.ReadSnapshot(n.E)
	if err != nil || got != at || len(strings.Split(payload, "\n")) != int(at) {
		l.T.Errorf("%s: a snapshot at %d, expected one at %d: %v", n.ID, got, at, err)
	}
}

// corruptSnapshot corrupts a region of the newest snapshot.
func (l *ledger) corruptSnapshot(n *node, what string) {
	l.T.Helper()
	var newest region
	for _, r := range regionsOf(l.T, n.idleDisk()) {
		if path.Ext(r.file) == ".snap" && r.what == what {
			newest = r
		}
	}
	l.corrupt(n.fs, newest)
}

// TestScrubbing: the scrubber finds damage in data that is never read, and the replicas
// repair it.
func TestScrubbing(t *testing.T) {
	t.Parallel()
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		logs := l.captureLogs()
		for _, n := range l.Nodes {
			n.Config.Options[optHeartbeat], n.Config.Options[optSuspect] = "1s", "3s" // fewer messages in ten minutes
		}
		l.Start()
		l.commit(3)
		from := l.lastOp(l.Leader()) + 1
		l.commit(9)
		l.checkAgreement()
		for k, n := range l.Nodes {
			l.mustSnapshot(n)
			for i, what := range []string{"prefix", "header", "body"} {
				if l.corruptOp(n, from+vsr.Op(3*k+i), what) == 0 {
					t.Fatal("no region was corrupted")
				}
			}
		}
		l.corruptSnapshot(l.Nodes[0], "payload")
		time.Sleep(11 * time.Minute)
		for _, n := range l.Nodes {
			if lines := logs[n].damage(); len(lines) < 3 {
				t.Errorf("%s logged %q", n.ID, lines)
			}
			l.untilHealed(n)
		}
		l.checkAgreement()
		for _, n := range l.Nodes {
			l.mustSnapshot(n)
			l.stop(n)
			n.Start()
		}
		l.checkAgreement()
		for _, n := range l.Nodes {
			if lines := logs[n].damage(); len(lines) > 0 {
				t.Errorf("%s: damage after healing and a restart: %q", n.ID, lines)
			}
		}
	})
}
