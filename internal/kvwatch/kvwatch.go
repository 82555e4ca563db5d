// Package kvwatch runs a watch of the key-value machine, for servers and clients. It is not part
// of package kv, because it uses the clock, which a machine must not do.
package kvwatch

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm/kv"
)

// ErrNoWatch means that a replica runs an earlier release, which does not know watches. Such a
// replica answers the query with an error that contains unknownQuery.
var ErrNoWatch = errors.New("a replica of an earlier release cannot watch: upgrade all nodes")

const unknownQuery = "unknown command code 0x0a"

// A Source is a group that Run reads.
type Source interface {
	// Ask sends a query to a replica whose state is not older than the previous answer. If the
	// argument "fresh" is true, the replica must also have executed all commands that were
	// acknowledged before this call. The result "history" identifies the group's history, which
	// changes when a backup is restored.
	Ask(ctx context.Context, query []byte, fresh bool) (answer []byte, history [16]byte, err error)
	// Wait returns when the group has executed a command since the previous answer of Ask, or
	// when ctx ends.
	Wait(ctx context.Context) error
}

// StartsAfter returns the number of the command that a Source's first answer must include, for a
// watch that continues at a position. It is 0 if the position names its history. Then the first
// answer includes the command because it is fresh, or it is from another history, which may never
// reach that number.
func StartsAfter(p kv.Position) uint64 {
	if p == (kv.Position{Number: p.Number}) {
		return p.Number
	}
	return 0
}

// ProgressEvery is how often Run reports progress, even if nothing has changed.
const ProgressEvery = 15 * time.Second

// When an item should have expired, Run asks the group for changes. If the group's clock is
// behind this process's clock, the item still exists. Then Run asks again after a pause between
// dueWaitMin and dueWaitMax.
const dueWaitMin, dueWaitMax = 20 * time.Millisecond, time.Second

// Run passes the changes to the given function, until this function or the source returns an
// error, or ctx ends. While the function runs, Run reads no further changes. So a slow function
// costs no memory, but if it falls too far behind, Run returns kv.ErrCompacted.
func Run(ctx context.Context, w *kv.Watch, s Source, each func([]kv.Change) error) error {
	fresh, next, pause := true, time.Time{}, dueWaitMin
	for {
		b, history, err := s.Ask(ctx, w.Query(), fresh)
		if err != nil && strings.Contains(err.Error(), unknownQuery) {
			return ErrNoWatch
		}
		var changes []kv.Change
		if err == nil {
			changes, err = w.Answer(b, history)
		}
		if !fresh && (errors.Is(err, kv.ErrCompacted) || errors.Is(err, kv.ErrOtherHistory)) {
			// This replica may have started from a snapshot and lack older changes, or may not have
			// reached a restore yet: ask the leader.
			fresh = true
			continue
		} else if err != nil {
			return err
		}
		if pause = min(2*pause, dueWaitMax); len(changes) > 0 {
			pause = dueWaitMin
		}
		if w.CaughtUp() && fresh {
			changes = append(changes, kv.Change{Kind: kv.Progress, Position: w.Position()})
			next = time.Now().Add(ProgressEvery)
		}
		if len(changes) > 0 {
			if err := each(changes); err != nil {
				return err
			}
		}
		if w.CaughtUp() {
			if err := wait(ctx, s, w.Due(), next, pause); err != nil {
				return err
			}
			fresh = !time.Now().Before(next)
		}
	}
}

// wait returns when the group has executed a command, and at the latest at the time "until". The
// next item expires at the time "due" (0: never), and wait also returns then. If "due" is over or
// nearer than the given pause, wait returns after the pause instead.
func wait(ctx context.Context, s Source, due int64, until time.Time, pause time.Duration) error {
	if due != 0 {
		until = time.Unix(0, min(until.UnixNano(), max(due, time.Now().Add(pause).UnixNano())))
	}
	limited, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	err := s.Wait(limited)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if limited.Err() != nil {
		return nil
	}
	return err
}
