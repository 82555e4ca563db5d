package replica

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// This file is the follower's side of a loan: it captures the state in its leader's place. snapshot_borrow.go has the leader's side.

// A LoanRequest is a leader's request for a follower's state.
type LoanRequest struct {
	// After is the oldest position that will do. Now is the leader's own, which is not older.
	After, Now engine.Position
	// Handover asks for the state for another version of the state machine.
	Handover bool
}

// isRecent reports whether a capture at a position tells how long the leader's would take now.
func (q LoanRequest) isRecent(at engine.Position) bool { return at >= q.Now-(q.Now-q.After)/4 }

// A Loan describes the state that a follower has sent.
type Loan struct {
	// Capture is how long the follower's last capture took. If that is short, the follower has sent nothing, and
	// the other fields are zero.
	Capture time.Duration `json:"capture"`
	// Cost is all the time that the state machine has spent on the state.
	Cost     time.Duration   `json:"cost,omitempty"`
	Position engine.Position `json:"position,omitempty"`
	History  engine.UUID     `json:"history,omitzero"`
	// Point is a digest of the follower that includes the state's last command, and Epoch is that digest's.
	// The state of a handover has none, because it is only tried.
	Epoch engine.Position     `json:"epoch,omitempty"`
	Point service.DigestPoint `json:"point,omitzero"`
	// Build is that of the follower's state machine.
	Build *service.Build `json:"build,omitempty"`
}

// Lend serves a leader's request. It writes the payload of a snapshot, unless the leader can as well capture itself.
func (g *Group) Lend(ctx context.Context, q LoanRequest, w io.Writer) (loan Loan, err error) {
	ctx, cancel := g.a.whileOpen(ctx)
	defer cancel()
	defer g.a.queue.Notify() // a snapshot of its own may have waited for the slot
	l, pass := lender{g.a, q}, g.a.passFor(life.Capture)
	if err := pass.check(); err != nil {
		return loan, engine.ErrBusy.Because("%s", engine.AsError(err).Message) // ErrMachineDown would blame the capture
	}
	if err := l.checkPast(); err != nil {
		return loan, err
	}
	w = statefile.Paced(ctx, w, g.cfg.Snapshots.BytesPerSec)
	if q.Handover {
		loan, err = l.handOver(ctx, w)
	} else if loan, err = l.prepare(ctx); err == nil && isLong(loan.Capture) {
		err = l.sendSnapshot(ctx, w, &loan)
	}
	if err != nil {
		return Loan{}, err
	}
	if isLong(loan.Capture) {
		loan.Build = g.Status().Machine.Build
	}
	return loan, cmp.Or(pass.check(), l.checkPast())
}

// A lender serves one request.
type lender struct {
	*member
	LoanRequest
}

// checkPast refuses if a replay or corruption may have changed this replica's state.
func (l lender) checkPast() error {
	if found := l.life().Replay(); found != nil {
		return engine.ErrConflict.Because("this replica lends no state: %s", found)
	}
	if s := l.stateVerdict().Standing(l.cfg.Self); s.Differs || s.Damaged {
		return engine.ErrConflict.Because("this replica lends no state: a check has found fault with it")
	}
	return nil
}

// reach waits until the state machine has come as far as the leader's, and has begun the snapshot that may be due there.
func (l lender) reach(ctx context.Context) error {
	if err := l.progress.WaitAt(ctx, l.Now); err != nil {
		return engine.ErrDeadline.Because("this replica has not applied that far: %v", err)
	}
	between := make(chan struct{})
	l.queue.Do(func(*applier) { close(between) })
	select {
	case <-between:
		return nil
	case <-ctx.Done():
		return engine.ErrDeadline.Because("the machine was busy: %v", ctx.Err())
	}
}

// known returns the duration of the last capture, and whether the request needs no other.
func (l lender) known() (_ Loan, enough bool) {
	last := l.captures.last.Load()
	switch {
	case last == nil:
		return Loan{}, false
	case isLong(last.took):
		return Loan{Capture: last.took}, l.consensus.status().Snapshot >= max(l.After, 1)
	}
	return Loan{Capture: last.took}, l.isRecent(last.at)
}

// writesShortCapture reports whether a state is being written that was quickly captured. The leader need not wait for its end.
func (l lender) writesShortCapture() bool { return l.captures.areBusy() && l.captures.areShort() }

// prepare finds out how long a capture takes. If that is long, the replica then has a snapshot that is new enough.
func (l lender) prepare(ctx context.Context) (Loan, error) {
	if loan, enough := l.known(); enough {
		return loan, nil
	}
	if err := l.reach(ctx); err != nil {
		return Loan{}, err
	}
	if loan, enough := l.known(); enough || l.writesShortCapture() {
		return loan, nil
	}
	hold, err := l.captures.reserve(ctx, forLoan)
	if err != nil {
		return Loan{}, err
	}
	loan, enough := l.known()
	if enough {
		hold.Release()
		return loan, nil
	}
	err = l.captures.captureIn(ctx, hold, forLoan, func(ctx context.Context, w *statefile.PayloadWriter, at engine.Position) error {
		if loan.Capture = l.captures.took(); !isLong(loan.Capture) {
			w.Machine.Release()
			return nil
		}
		_, err := l.storeSnapshot(ctx, w, at)
		return err
	})
	return loan, err
}

// sendSnapshot sends the newest snapshot, and completes its description.
func (l lender) sendSnapshot(ctx context.Context, w io.Writer, loan *Loan) error {
	at, r, err := l.consensus.openSnapshot()
	if err != nil {
		return err
	}
	defer r.Close()
	var head bytes.Buffer
	p, err := statefile.OpenPayload(io.TeeReader(r, &head))
	if err != nil {
		return err
	}
	p.Close()
	if _, err := io.Copy(w, io.MultiReader(&head, r)); err != nil {
		return err
	}
	loan.Position, loan.History, loan.Cost = at, historyOf(l.cfg.Identity, p.Info.History), l.newestSnapshot.Load().Cost
	if p.Info.Number == 0 {
		return nil // there is no digest before the first command
	}
	loan.Epoch, loan.Point, err = l.awaitPoint(ctx, p.Info.Number)
	return err
}

// pointWithin is how long a lender waits for a digest, apart from its captures. Its leader marks a point every second.
const pointWithin = 10 * time.Second

// awaitPoint returns the replica's newest digest, once that includes a command.
func (l lender) awaitPoint(ctx context.Context, number uint64) (epoch engine.Position, _ service.DigestPoint, _ error) {
	const every = leadEvery / 5
	for waited := time.Duration(0); waited < pointWithin; {
		if r := l.compared.Load(); r != nil && len(r.Points) > 0 && r.Points[len(r.Points)-1].Number >= number {
			return r.Epoch, r.Points[len(r.Points)-1], nil
		}
		if !notify.Sleep(ctx, every) {
			break
		}
		if !l.captures.holdsUp() {
			waited += every
		}
	}
	return 0, service.DigestPoint{}, engine.ErrDeadline.Because("this replica has no digest for command %d yet", number)
}

func (l lender) handOver(ctx context.Context, out io.Writer) (loan Loan, err error) {
	if err := l.reach(ctx); err != nil {
		return loan, err
	}
	if l.writesShortCapture() {
		return Loan{}, nil
	}
	err = l.captures.withState(ctx, forTrialLoan, func(_ context.Context, w *statefile.PayloadWriter, at engine.Position) (err error) {
		defer w.Machine.Release()
		if loan.Capture = l.captures.took(); isLong(loan.Capture) {
			loan.Position, loan.History = at, historyOf(l.cfg.Identity, w.Info.History)
			_, err = w.WriteTo(out)
		}
		return err
	})
	return loan, err
}

func isLong(capture time.Duration) bool { return capture >= health.LongCapture }
