package vsrengine

import (
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/race"
)

// inMemory runs a test with a group that keeps its log in memory.
func inMemory(t *testing.T, n int, seed uint64, f func(t *testing.T, l *ledger)) {
	t.Helper()
	withLedger(t, n, seed, func(t *testing.T, l *ledger) {
		for _, n := range l.Nodes {
			n.Config.Durability = "memory"
		}
		l.Start()
		f(t, l)
	})
}

// TestMemoryRestartOfOne: any single replica may restart with an empty log, whether or not
// there are snapshots. Under load, the restarted replica gets all entries back from the
// other replicas.
func TestMemoryRestartOfOne(t *testing.T) {
	inMemory(t, 3, 1, func(t *testing.T, l *ledger) {
		l.commit(5)
		s := &loadTest{ledger: l}
		for round := range 9 {
			n := l.Nodes[round%3]
			if round%2 == 0 {
				n = l.Leader()
			}
			s.load(10, never)
			l.powerCut(n)
			s.load(10, never)
			s.background.Wait()
			l.restart(n)
			l.checkAgreement()
		}
		if s.snapshots == 0 {
			t.Error("no snapshot was taken")
		}
	})
}

// TestMemoryCrashes cuts the power of one replica at a time, even while it recovers. The
// next replica crashes only when the previous one has recovered its log, because the
// group tolerates only one lost log.
func TestMemoryCrashes(t *testing.T) {
	t.Parallel()
	for seed := range uint64(6 / race.Fewer) {
		inMemory(t, 3, seed, func(t *testing.T, l *ledger) {
			l.leaveGarbage(seed%2 == 1)
			s := &loadTest{ledger: l}
			s.load(5, never)
			for range 12 {
				n := l.Nodes[l.rng.IntN(3)]
				for range 1 + l.rng.IntN(3) {
					l.disks[n].crashOn(nth(1+l.rng.IntN(6), anyChange))
					s.load(l.rng.IntN(20), l.disks[n].crashed)
					l.disks[n].crashNow()
					s.background.Wait()
					l.stopCrashed(n)
					s.load(l.rng.IntN(5), never)
					l.restart(n)
				}
				l.Until(string(n.ID)+" has recovered", func() bool { return !l.recovering(n) })
			}
			l.checkAgreement()
			if len(l.acked) < 30 {
				t.Errorf("only %d commands were acknowledged: too few for this test", len(l.acked))
			}
		})
	}
}

func (l *ledger) recovering(n *node) bool {
	return strings.Contains(n.E.Status().Warning, "restarted") || n.E.Status().Role == engine.RoleCandidate
}

// TestMemoryRestartBehindASnapshot: a replica restarts empty, and the other replicas
// have trimmed the log. The restarted replica gets a snapshot and the entries after that
// snapshot.
func TestMemoryRestartBehindASnapshot(t *testing.T) {
	inMemory(t, 3, 1, func(t *testing.T, l *ledger) {
		l.tune = smallChunks
		l.commit(3)
		n := l.leaveBehind()
		l.restart(n)
		l.checkAgreement()
		if len(n.Host.Installs()) == 0 {
			t.Error("no snapshot was sent, so the test shows nothing")
		}
	})
}

// TestMemoryTooManyRestart: if a majority restarts at the same time, entries are lost.
// No replica serves, and all of them warn, until an operator recovers the group.
func TestMemoryTooManyRestart(t *testing.T) {
	t.Parallel()
	for _, k := range []int{2, 3} {
		for _, withSnapshots := range []bool{false, true} {
			inMemory(t, 3, 1, func(t *testing.T, l *ledger) {
				l.commit(5)
				l.checkAgreement()
				if withSnapshots {
					for _, n := range l.Nodes {
						l.mustSnapshot(n)
					}
				}
				lead := l.Leader()
				gone := append(l.Others(lead), lead)[:k]
				for _, n := range gone {
					l.powerCut(n)
				}
				for _, n := range gone {
					l.restart(n)
				}
				for range 5 {
					time.Sleep(5 * time.Second)
					for _, n := range l.Nodes {
						s := n.E.Status()
						if s.Role == engine.RoleLeader || s.Err != nil {
							t.Fatalf("%s is %s, %v", n.ID, s.Role, s.Err)
						}
						if s.Warning == "" {
							t.Fatalf("%s does not warn\n%s", n.ID, l.Describe())
						}
						if _, err := n.E.ReadIndex(t.Context()); err == nil {
							t.Fatalf("%s answers reads", n.ID)
						}
						l.propose(n, 1)
						if o := n.Outcome(l.Ref); o.Err == nil || engine.AsError(o.Err).Happened != engine.No {
							t.Fatalf("%s: a proposal has outcome %v", n.ID, o)
						}
					}
				}
				for _, n := range gone {
					if why := n.E.Status().Warning; !strings.Contains(why, "group recover") {
						t.Errorf("%s warns: %s", n.ID, why)
					}
				}
			})
		}
	}
}

// TestMemoryGroupOfTwo: a group of two survives the restart of its follower. If the
// leader restarts, entries that only it had may be lost, so the group stops with a
// warning.
func TestMemoryGroupOfTwo(t *testing.T) {
	for _, leads := range []bool{false, true} {
		inMemory(t, 2, 1, func(t *testing.T, l *ledger) {
			l.commit(5)
			n := l.Leader()
			if !leads {
				n = l.Others(n)[0]
			}
			l.checkAgreement()
			l.powerCut(n)
			l.restart(n)
			if !leads {
				l.checkAgreement()
				return
			}
			time.Sleep(time.Minute)
			for _, n := range l.Nodes {
				if s := n.E.Status(); s.Role == engine.RoleLeader {
					t.Errorf("%s leads", n.ID)
				}
			}
			if why := n.E.Status().Warning; !strings.Contains(why, "group of two") {
				t.Errorf("%s warns: %q", n.ID, why)
			}
		})
	}
}

// TestMemoryLoneSurvivor: all replicas except one follower restart at the same time.
// The follower must not report that it still has a leader.
func TestMemoryLoneSurvivor(t *testing.T) {
	for _, voters := range []int{2, 3} {
		inMemory(t, voters, 1, func(t *testing.T, l *ledger) {
			l.commit(5)
			l.checkAgreement()
			survivor := l.Others(l.Leader())[0]
			for _, n := range l.Others(survivor) {
				l.powerCut(n)
			}
			for _, n := range l.Others(survivor) {
				l.restart(n)
			}
			l.Until("the survivor reports that it has no leader", func() bool {
				s := survivor.E.Status()
				return s.Warning != "" || s.Role != engine.RoleFollower || s.Leader == ""
			})
		})
	}
}

// TestMemoryGroupOfOne: a single replica that restarts has lost everything, and warns.
func TestMemoryGroupOfOne(t *testing.T) {
	inMemory(t, 1, 1, func(t *testing.T, l *ledger) {
		l.commit(5)
		n := l.Nodes[0]
		l.powerCut(n)
		l.restart(n)
		time.Sleep(time.Minute)
		if s := n.E.Status(); s.Role == engine.RoleLeader || s.Warning == "" {
			t.Errorf("it is %s and warns: %q", s.Role, s.Warning)
		}
	})
}

// TestMemoryWipedStamp: in memory mode, a replica keeps only a stamp with its view and
// membership on disk. A voter that lost its stamp must not vote, even if it is started
// as if the group were new. It stops and says what to do.
func TestMemoryWipedStamp(t *testing.T) {
	inMemory(t, 3, 1, func(t *testing.T, l *ledger) {
		l.commit(5)
		l.checkAgreement()
		n := l.Others(l.Leader())[0]
		l.stop(n)
		n.wipe()
		n.Start()
		if why := n.untilStopped(); !strings.Contains(why, "group replace") {
			t.Errorf("it stopped with: %s", why)
		}
		l.commit(5, l.Others(n)...)
	})
}
