// Package consuming is the loop of a durable consumer's process, for the Go client and for embedded groups. It waits for
// its turn, renews the lease, and delivers again what was not acknowledged. It knows no transport. Read loop.go first.
package consuming

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"iter"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/protocol/pacing"
)

// Options configure a consumer's loop.
type Options struct {
	// Position, if set, returns the id of the last event in the sink's own store, or "" if that has none. Delivery
	// continues after it. The loop calls it whenever this process has become active, and after each batch that was not
	// acknowledged. Its error ends the loop.
	Position func(context.Context) (string, error)
	// Undo, if set, lets the loop continue after a restore, revert or recovery. It needs Position. In one transaction, it must
	// change the stored position from previous back to last, and undo the events after last. As with a batch, it must do
	// nothing if the position is not previous. Its error ends the loop.
	Undo func(ctx context.Context, previous, last string) error
	// MaxEvents and MaxBytes limit a batch, but one event always fits. The default is 256 KiB, and the maximum 1 MiB.
	MaxEvents, MaxBytes int
	// Lease is how long after this process's death another takes over: 1 s to 1 h. The default is 10 s.
	Lease time.Duration
}

// A Fetch has the fields of a service.Fetch.
type Fetch struct {
	Process, After      string
	Turn                uint64
	Lease, Wait         time.Duration
	LeaseOnly           bool
	MaxEvents, MaxBytes int
}

// A Remote is the way to one consumer. Its methods are called concurrently, and must fail once ctx has ended.
type Remote interface {
	Fetch(ctx context.Context, f Fetch) (turn uint64, events []Event, err error)
	Ack(ctx context.Context, turn uint64, through string) error
	Release(ctx context.Context, turn uint64) error
	Resume(ctx context.Context, survived string) error
	// Judge takes an error of the methods above.
	Judge(error) Verdict
	// Survived returns the last event of a consumer_rewound error, and "" for any other.
	Survived(error) string
	// Invalid returns the error for a caller's mistake.
	Invalid(message string) error
}

// A Verdict says what an error means for the loop.
type Verdict uint8

// The verdicts.
const (
	Final    Verdict = iota // end the loop
	Outage                  // retry
	Replaced                // wait for the next turn
)

const (
	leaseDefault, leaseMin, leaseMax = 10 * time.Second, time.Second, time.Hour

	pollFor       = 10 * time.Second // below the idle timeouts of proxies
	releaseWithin = time.Second      // or else the lease expires
	pauseMin      = 20 * time.Millisecond
	pauseMax      = 2 * time.Second
)

// Batches yields a consumer's batches while this process is the active one. An error is the last thing that it yields.
func Batches(ctx context.Context, remote Remote, o Options) iter.Seq2[*Batch, error] {
	o.Lease = cmp.Or(o.Lease, leaseDefault)
	return func(yield func(*Batch, error) bool) {
		l := &loop{Options: o, remote: remote, process: processName()}
		if err := l.run(ctx, func(b *Batch) bool { return yield(b, nil) }); err != nil {
			yield(nil, err)
		}
	}
}

func processName() string {
	host, _ := os.Hostname() // the name is unique without it
	return fmt.Sprintf("%.50s/%d/%.10s", strings.ToValidUTF8(host, "?"), os.Getpid(), rand.Text())
}

type loop struct {
	Options
	remote  Remote
	process string
	undone  string // the position that Undo was last called for
}

// run returns nil if the caller has left the loop.
func (l *loop) run(ctx context.Context, yield func(*Batch) bool) error {
	if l.Lease < leaseMin || l.Lease > leaseMax {
		return l.remote.Invalid(fmt.Sprintf("a consumer's lease must be between %s and %s, not %s", leaseMin, leaseMax, l.Lease))
	}
	if l.MaxEvents < 0 || l.MaxBytes < 0 {
		return l.remote.Invalid("the limits of a batch cannot be negative")
	}
	if l.Undo != nil && l.Position == nil {
		return l.remote.Invalid("a consumer's Undo needs a Position")
	}
	for {
		if err := l.takeTurns(ctx, yield); !l.undoes(err) {
			return err
		}
		if err := l.rewind(ctx); err != nil {
			return err
		}
	}
}

func (l *loop) takeTurns(ctx context.Context, yield func(*Batch) bool) error {
	for {
		id, _, err := l.fetch(ctx, Fetch{LeaseOnly: true, Wait: pollFor})
		if err != nil {
			return err
		}
		if id == 0 {
			continue
		}
		if isOver, err := l.takeTurn(ctx, id, yield); !isOver {
			return err
		}
	}
}

// undoes reports whether the error is a rewind that the loop handles.
func (l *loop) undoes(err error) bool { return l.Undo != nil && l.remote.Survived(err) != "" }

// rewind takes one step after a restore: it moves the sink back, or else resumes the consumer. It asks the group after it has
// read the position. An earlier error would let a slow process undo what another has stored since it resumed.
func (l *loop) rewind(ctx context.Context) error {
	stored, err := l.Position(ctx)
	if err != nil {
		return err
	}
	_, _, err = l.fetch(ctx, Fetch{After: stored, MaxEvents: 1})
	switch survived := l.remote.Survived(err); {
	case survived == "": // the next turn gets any error that lasts
		return nil
	case stored <= survived:
		if err := l.retry(ctx, func() error { return l.remote.Resume(ctx, survived) }); !l.undoes(err) {
			return err
		}
		return nil
	case stored == l.undone: // Undo had no effect
		return err
	default:
		l.undone = stored
		return l.Undo(ctx, stored, survived)
	}
}

func (l *loop) fetch(ctx context.Context, f Fetch) (turn uint64, events []Event, err error) {
	f.Process, f.Lease = l.process, l.Lease
	// A node ends its wait shortly before a deadline, so the loop would poll ever faster towards it.
	if deadline, ok := ctx.Deadline(); ok && f.Wait > 0 && time.Until(deadline) < pauseMin {
		<-ctx.Done()
	}
	err = l.retry(ctx, func() (err error) {
		turn, events, err = l.remote.Fetch(ctx, f)
		return err
	})
	return turn, events, err
}

func (l *loop) retry(ctx context.Context, call func() error) error {
	backoff := notify.Backoff{Min: pauseMin, Max: min(pauseMax, l.Lease/3)}
	for {
		if err := call(); err == nil || ctx.Err() != nil || l.remote.Judge(err) != Outage {
			return err
		}
		notify.Sleep(ctx, pacing.Jitter(backoff.Next()))
	}
}

// A turn is the time for which this process is the active one.
type turn struct {
	*loop
	id  uint64
	ctx context.Context
	end context.CancelFunc
}

// takeTurn reports whether only the turn is over. The next fetch then finds out whether the loop can go on.
func (l *loop) takeTurn(ctx context.Context, id uint64, yield func(*Batch) bool) (isOver bool, err error) {
	t := &turn{loop: l, id: id}
	t.ctx, t.end = context.WithCancel(ctx)
	var renewing sync.WaitGroup
	renewing.Go(t.renew)
	defer func() {
		t.end()
		renewing.Wait()
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseWithin)
		defer cancel()
		_ = l.remote.Release(ctx, id)
	}()
	err = t.deliver(yield)
	return err != nil && (t.ctx.Err() != nil || l.remote.Judge(err) == Replaced), err
}

func (t *turn) renew() {
	defer t.end()
	for notify.Sleep(t.ctx, t.Lease/3) {
		if _, _, err := t.fetch(t.ctx, Fetch{Turn: t.id, LeaseOnly: true}); err != nil {
			return
		}
	}
}

func (t *turn) ack(ctx context.Context, through string) error {
	return t.retry(ctx, func() error { return t.remote.Ack(ctx, t.id, through) })
}

// deliver returns nil if the caller has left the loop.
func (t *turn) deliver(yield func(*Batch) bool) error {
	position, err := t.storedPosition()
	first, backoff := "", notify.Backoff{Min: pauseMin, Max: pauseMax} // it grows while batches begin with the same event
	for err == nil {
		b := &Batch{Previous: position, turn: t}
		_, b.Events, err = t.fetch(t.ctx, Fetch{Turn: t.id, After: position, Wait: pollFor, MaxEvents: t.MaxEvents, MaxBytes: t.MaxBytes})
		if err != nil || len(b.Events) == 0 {
			continue
		}
		b.Last = b.Events[len(b.Events)-1].ID
		if first != b.Events[0].ID {
			first = b.Events[0].ID
			backoff.Reset()
		}
		wantsMore := yield(b)
		b.isExpired.Store(true)
		switch {
		case !wantsMore:
			return nil
		case b.isAcked.Load():
			position = b.Last
		case !notify.Sleep(t.ctx, pacing.Jitter(backoff.Next())):
			return t.ctx.Err()
		default:
			position, err = t.storedPosition()
		}
	}
	return err
}

// storedPosition asks the sink, and acknowledges what it has. The fetch checks that the store fits the group's past.
func (t *turn) storedPosition() (string, error) {
	if t.Position == nil {
		return "", nil
	}
	position, err := t.Position(t.ctx)
	if err != nil || position == "" {
		return "", err
	}
	if _, _, err := t.fetch(t.ctx, Fetch{Turn: t.id, After: position, MaxEvents: 1}); err != nil {
		return "", err
	}
	return position, t.ack(t.ctx, position)
}
