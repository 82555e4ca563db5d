package vsrengine

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

// TestDamageBelowSnapshot: a damaged entry is not repaired if the snapshot contains it.
// The log then begins after the entry, so that reads do not fail for ever.
func TestDamageBelowSnapshot(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		l.Start()
		l.commit(3)
		n := l.Nodes[0]
		n.E.applied.mu.Lock()
		n.E.applied.max = 1 // forces bodies to be read from the journal
		n.E.applied.mu.Unlock()
		corrupted := l.lastOp(l.Leader()) + 1
		l.commit(3)
		l.checkAgreement()
		l.mustSnapshot(n)
		first := n.E.Status().First
		if l.corruptOp(n, corrupted, "body") == 0 {
			t.Fatal("no record was corrupted")
		}
		l.Until("the log begins above the damage", func() bool {
			for at := first; ; {
				entries, through, err := n.E.Entries(at, 1)
				var gone *engine.CompactedError
				if errors.As(err, &gone) {
					return gone.Oldest > first
				}
				if err != nil || len(entries) == 0 {
					return false
				}
				at = through + 1
			}
		})
		l.checkAgreement()
	})
}

// TestSnapshotFileGone: a snapshot whose file was removed counts as damaged, and a new
// snapshot can be taken.
func TestSnapshotFileGone(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		l.Start()
		l.commit(3)
		l.checkAgreement()
		n := l.Nodes[0]
		l.mustSnapshot(n)
		names, err := n.idleDisk().ReadDir("replica/snap")
		if err != nil || len(names) != 1 {
			t.Fatal(names, err)
		}
		if err := n.fs.Remove("replica/snap/" + names[0]); err != nil {
			t.Fatal(err)
		}
		if _, _, err := n.E.OpenSnapshot(); !errors.Is(err, engine.ErrNoSnapshot) {
			t.Errorf("a snapshot without its file: %v", err)
		}
		l.checkSnapshot(n, l.mustSnapshot(n))
	})
}

// TestNoGoodCopyLeft: if no replica has a good copy of an entry, the group stops, and
// every replica says why.
func TestNoGoodCopyLeft(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		l.Start()
		l.commit(6)
		l.checkAgreement()
		corrupted := l.lastOp(l.Leader()) - 1
		for _, n := range l.Nodes {
			l.stop(n)
			if l.corruptOp(n, corrupted, "body") == 0 {
				t.Fatal("no record was corrupted")
			}
		}
		l.Start()
		for _, n := range l.Nodes {
			l.Until(string(n.ID)+" warns", func() bool { return strings.Contains(n.E.Status().Warning, "damaged on this disk") })
		}
	})
}

// The node must not count on a replica that only a leader can repair.
func TestReplicaWithoutItsEndAwaitsRepair(t *testing.T) {
	withLedger(t, 3, 1, func(t *testing.T, l *ledger) {
		l.Start()
		l.commit(3)
		n := l.Leader()
		for _, n := range l.Nodes {
			l.stop(n)
		}
		if err := n.fs.Remove(filepath.Join(n.Config.Dir, "log", "0000000000000000.seg")); err != nil {
			t.Fatal(err)
		}
		l.restart(n)
		l.Until("it awaits repair", func() bool { return n.E.Status().AwaitsRepair })
		for _, n := range l.Nodes {
			l.restart(n)
		}
		l.Until("it is repaired", func() bool { return !n.E.Status().AwaitsRepair })
		l.commit(1)
		l.checkAgreement()
	})
}
