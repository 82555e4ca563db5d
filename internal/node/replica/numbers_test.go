package replica

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

func TestNumberAfterLoss(t *testing.T) {
	for _, c := range []struct {
		known uint64
		clock int64
		want  uint64
	}{
		{7, 1_800_000_000_123_456_789, 1_800_000_000_123_456},
		{1_900_000_000_000_000, 1_800_000_000_123_456_789, 1_900_000_000_000_000},
		{7, -5_000_000, 7},
		{7, math.MaxInt64, 1 << 52},
	} {
		if got := numberAfterLoss(c.known, c.clock); got != c.want {
			t.Errorf("%d commands, clock %d: %d, expected %d", c.known, c.clock, got, c.want)
		}
	}
}

// clockedRig is a replica with a clock that stands still, in a cluster whose level can change.
type clockedRig struct {
	*rig
	micros  atomic.Int64
	cluster atomic.Int32
}

const someMicros = 1_800_000_000_000_000

func newClockedRig(t *testing.T, created int) *clockedRig {
	c := &clockedRig{}
	c.micros.Store(someMicros)
	c.cluster.Store(int32(created))
	c.rig = newRig(t, func(r *rig) {
		r.cfg.CreatedLevel = created
		r.cfg.ClusterLevel = func() int { return int(c.cluster.Load()) }
		r.cfg.Now = func() time.Time { return time.UnixMicro(c.micros.Load()) }
	})
	return c
}

// restartIn restarts the replica an hour later, in the given incarnation.
func (c *clockedRig) restartIn(incarnation uint32) {
	c.close()
	c.micros.Add(time.Hour.Microseconds())
	c.cfg.Identity.Incarnation = incarnation
	c.open()
}

// next returns the number of one more command. It retries like a client.
func (c *clockedRig) next() uint64 {
	c.t.Helper()
	var rec service.Receipt
	c.until("a command is taken", func() bool {
		var err error
		if rec, err = c.add(1, service.Session{}); err != nil && !errors.Is(err, engine.ErrNotLeader) {
			c.t.Fatal(err)
		}
		return err == nil
	})
	return rec.Token.Number
}

func (c *clockedRig) expectNext(when string, want uint64) {
	c.t.Helper()
	if got := c.next(); got != want {
		c.t.Fatalf("%s a command has number %d, expected %d", when, got, want)
	}
}

func (c *clockedRig) restore(archive []byte) {
	c.t.Helper()
	if err := c.rig.restore(c.t.Context(), c.stagedFrom(archive)); err != nil {
		c.t.Fatal(err)
	}
}

func TestNumbersJumpAfterRestore(t *testing.T) {
	archive := archiveOf(t, 10)
	c := newClockedRig(t, level.NumbersJump-1)
	c.restore(archive)
	c.expectNext("while earlier releases may be members,", 11)

	c.cluster.Store(level.NumbersJump) // the restore must not wait until the leader notices
	c.restore(archive)
	c.expectNext("after a restore", someMicros+1)
	c.restartIn(0)
	c.expectNext("after a restart", someMicros+2)
}

func TestRestoreSetsTimeBack(t *testing.T) {
	const year = 365 * 24 * time.Hour
	for _, c := range []struct {
		level        int
		ahead, stays time.Duration
	}{{level.TimeReturns, year, 0}, {level.TimeReturns, time.Second, time.Second}, {level.TimeReturns - 1, year, year}} {
		r := newClockedRig(t, c.level)
		right := time.Now().Add(time.Hour).Truncate(time.Second) // later than the archive's time
		r.micros.Store(right.Add(c.ahead).UnixMicro())
		r.next()
		r.micros.Store(right.UnixMicro())
		r.restore(archiveOf(t, 10))
		for range 2 {
			r.next()
			if got := r.g.Status().Time.Sub(right); got != c.stays {
				t.Errorf("%+v: the group's time is %v ahead", c, got)
			}
			r.close()
			r.open()
		}
	}
}

func TestNumbersJumpOncePerRecovery(t *testing.T) {
	c := newClockedRig(t, level.NumbersJump)
	c.expectNext("at first", 1)

	// The first command comes while the machine starts, before the leader can have acted.
	_, unblock := c.shared.block("open", false)
	c.restartIn(1 << 16)
	if _, err := c.add(1, service.Session{}); !errors.Is(err, engine.ErrNotLeader) {
		t.Fatalf("a command before the jump: %v", err)
	}
	unblock()
	jumped := uint64(c.micros.Load())
	c.expectNext("after a recovery", jumped+1)
	c.restartIn(1 << 16)
	c.expectNext("after a replay of the log", jumped+2)

	c.restore(archiveOf(t, 10))
	jumped = uint64(c.micros.Load())
	if f := c.snapshotFormat(); f != statefile.FormatRecovered {
		t.Fatalf("snapshot format %d", f)
	}
	c.restartIn(1 << 16)
	c.expectNext("after a start from a snapshot", jumped+1)
	c.restartIn(2 << 16)
	c.expectNext("after a second recovery", uint64(c.micros.Load())+1)
}

// An ordered session whose last commands were lost would wait for them for ever.
func TestRecoveryEndsSessions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClockedRig(t, level.NumbersJump)
		id := service.SessionID{1}
		if err := c.g.OpenSession(t.Context(), id, service.SessionOptions{Ordered: true}); err != nil {
			t.Fatal(err)
		}
		c.mustAdd(1, service.Session{ID: id, Seq: 1})
		_, unblock := c.shared.block("open", false)
		c.restartIn(1 << 16)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := c.g.OpenSession(ctx, service.SessionID{2}, service.SessionOptions{}); !errors.Is(err, engine.ErrNotLeader) {
			t.Errorf("a session that would end at once: %v", err)
		}
		unblock()
		c.next()
		if _, err := c.add(1, service.Session{ID: id, Seq: 3}); !errors.Is(err, engine.ErrSessionExpired) {
			t.Errorf("the command after a lost one: %v", err)
		}
	})
}

// Members with an earlier release could not read the entry for the jump. And a later upgrade must
// not interrupt the group's clients with a jump.
func TestNoJumpForRecoveryAtEarlierLevel(t *testing.T) {
	c := newClockedRig(t, level.NumbersJump-1)
	c.expectNext("at first", 1)
	c.restartIn(1 << 16)
	c.expectNext("after a recovery", 2)
	if f := c.snapshotFormat(); f != statefile.FormatLevelled {
		t.Fatalf("snapshot format %d", f)
	}
	c.cluster.Store(level.NumbersJump)
	c.until("the level rises", func() bool { return c.g.Status().Level == level.NumbersJump })
	c.restartIn(1 << 16)
	c.expectNext("after the upgrade", 3)
	c.restartIn(2 << 16)
	c.expectNext("after the next recovery", uint64(c.micros.Load())+1)
}

// A subscriber that has all commands of the recovered log misses none. One that asks for a later
// command of the lost history is told.
func TestTailOverTheJump(t *testing.T) {
	c := newClockedRig(t, level.NumbersJump)
	c.expectNext("at first", 1)
	c.restartIn(1 << 16)
	want := c.next()
	enough := errors.New("enough")
	first := func(from uint64) (number uint64, err error) {
		err = c.g.TailFrom(t.Context(), service.Token{Number: from}, func(e service.TailEntry) error {
			number = e.Number
			return enough
		})
		return number, err
	}
	if got, err := first(2); got != want {
		t.Errorf("the command after the first has number %d, expected %d: %v", got, want, err)
	}
	if got, err := first(3); !errors.Is(err, engine.ErrCompacted) {
		t.Errorf("a command of the lost history: number %d, %v", got, err)
	}
}

func TestRecoveryDoesNotPassForARestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClockedRig(t, level.NumbersJump)
		c.cfg.RestoreFirst = true
		c.restartIn(1 << 16)
		elapse(time.Minute)
		if _, err := c.add(1, service.Session{}); !errors.Is(err, engine.ErrBusy) || c.g.Status().Number != 0 {
			t.Fatalf("the empty group is at %d, and a command gets: %v", c.g.Status().Number, err)
		}
		c.restore(archiveOf(t, 10))
		c.expectNext("after the restore", uint64(c.micros.Load())+1)
	})
}
