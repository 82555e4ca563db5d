// Package kvwatch runs a watch of the key-value machine, for the server. It is not part
// of package kv, because it uses the clock, which a machine must not do.
package kvwatch

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm/kv"
)

// ErrNoWatch means that the group runs a key-value plugin that was built before there were watches.
var ErrNoWatch = errors.New("the group's key-value plugin cannot watch: rebuild it with the current library")

// ErrNoBound means that the group runs a key-value plugin that does not know kv.WatchSince.
var ErrNoBound = errors.New("the group's key-value plugin cannot withhold changes that are older than the access token: " +
	"rebuild it with the current library, or add --history to the token's rules")

// Parts of the errors of machines that do not know watches, and of those that do not know kv.Watch.Limit or kv.WatchSince.
const unknownQuery, unknownLimit = "unknown command code 0x0a", "something follows its end"

// A Source is a group that Run reads.
type Source interface {
	// Ask sends a query to a replica whose state is not older than the previous answer. If the
	// argument "fresh" is true, the replica must also have executed all that was committed
	// before this call. The result "history" identifies the group's history, which
	// changes when a backup is restored.
	Ask(ctx context.Context, query []byte, fresh bool) (answer []byte, history [16]byte, err error)
	// Wait returns when a watched key may have changed, or when ctx ends. It may let the watch skip
	// commands. Ticks have no number, so Ask may reach a replica that lacks one. If Wait will not
	// wake for that tick again, it returns true, and Run confirms the changes with a fresh answer.
	Wait(ctx context.Context, w *kv.Watch) (confirm bool, err error)
}

// Open returns the watch that a user has asked for. If "from" is empty, it begins with the items that
// exist. Otherwise it continues after that position. An error means that the request is invalid.
func Open(prefix string, keysOnly bool, from string) (w *kv.Watch, after kv.Position, err error) {
	if from == "" {
		w = kv.NewWatch(prefix, keysOnly)
	} else if after, err = kv.ParsePosition(from); err != nil {
		return nil, after, err
	} else {
		w = kv.ContinueWatch(prefix, keysOnly, after)
	}
	return w, after, kv.CheckQuery(w.Query())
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

// ProgressEvery is how often Run reports progress, even if nothing has changed. It does so earlier if
// it has an answer anyway.
const ProgressEvery = 15 * time.Second

// freshEvery is how often Run asks for a fresh answer, so that a replica that makes no progress does not
// hold the watch up for ever. Each such answer costs a round among the replicas.
const freshEvery = time.Minute

// A Step is one answer to the query of a watch.
type Step struct {
	Answer  []byte
	History [16]byte
	// Changes are those in Answer, and then a kv.Progress if Progress is true.
	Changes  []kv.Change
	Progress bool
}

// Run passes each answer to the given function, until this function or the source returns an
// error, or ctx ends. While the function runs, Run reads no further changes. So a slow function
// costs no memory, but if it falls too far behind, Run returns kv.ErrCompacted.
func Run(ctx context.Context, w *kv.Watch, s Source, each func(Step) error) error {
	fresh, confirm := true, false
	var next, nextFresh time.Time // of a progress, and of a fresh answer
	for {
		step, err := ask(ctx, w, s, fresh)
		if !fresh && (errors.Is(err, kv.ErrCompacted) || errors.Is(err, kv.ErrOtherHistory)) {
			// This replica may have started from a snapshot and lack older changes, or may not have
			// reached a restore yet: ask the leader.
			fresh = true
			continue
		} else if err != nil {
			return err
		}
		if fresh {
			nextFresh = time.Now().Add(freshEvery)
		}
		if step.Progress = w.CaughtUp() && time.Until(next) < ProgressEvery/2; step.Progress {
			step.Changes = append(step.Changes, kv.Change{Kind: kv.Progress, Position: w.Position()})
			next = time.Now().Add(ProgressEvery)
		}
		if err := each(step); err != nil {
			return err
		}
		if fresh = w.CaughtUp() && confirm && !fresh; fresh || !w.CaughtUp() {
			continue
		}
		if confirm, err = wait(ctx, w, s, next); err != nil {
			return err
		}
		fresh = time.Now().After(nextFresh)
	}
}

func ask(ctx context.Context, w *kv.Watch, s Source, fresh bool) (step Step, err error) {
	step.Answer, step.History, err = s.Ask(ctx, w.Query(), fresh)
	if err != nil && strings.Contains(err.Error(), unknownLimit) {
		w.Limit(0)
		step.Answer, step.History, err = s.Ask(ctx, w.Query(), fresh)
	}
	switch {
	case err == nil:
		step.Changes, err = w.Answer(step.Answer, step.History)
	case strings.Contains(err.Error(), unknownQuery):
		err = ErrNoWatch
	case strings.Contains(err.Error(), unknownLimit):
		err = ErrNoBound
	}
	return step, err
}

// wait calls Source.Wait, and ends it at the given time, which is no error.
func wait(ctx context.Context, w *kv.Watch, s Source, until time.Time) (confirm bool, err error) {
	limited, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	if confirm, err = s.Wait(limited, w); limited.Err() != nil {
		err = ctx.Err()
	}
	return confirm, err
}

// If the group's clock is behind this process's clock, an item still exists when it should have
// expired. Then the pauses of Poll grow from duePauseMin to duePauseMax.
const duePauseMin, duePauseMax = 20 * time.Millisecond, time.Second

// Poll is Source.Wait without events, for stored builds and feature levels that have none. It returns with the
// given function, which waits for the group's next command, or when any item is due to expire.
func Poll(ctx context.Context, w *kv.Watch, nextCommand func(context.Context) error) error {
	if w.Due() == 0 {
		return nextCommand(ctx)
	}
	left := time.Until(time.Unix(0, w.Due()))
	limited, cancel := context.WithTimeout(ctx, max(left, duePauseMin, min(-left, duePauseMax)))
	defer cancel()
	if err := nextCommand(limited); limited.Err() == nil {
		return err
	}
	return nil
}
