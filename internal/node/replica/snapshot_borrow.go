package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/donor"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// Clients wait while their leader's state machine captures its state. So a leader that needs a state, for a snapshot, a
// backup or a trial, first lets a follower capture (snapshot_lend.go). If that was quick, the leader captures too. Otherwise it
// borrows the follower's state. If no follower helps, it captures after all.
//
// The borrowed state replaces the leader's own, which may be the last true copy. So their digests must agree. Those may
// cover only results, so the follower must also have the leader's build, and no finding of a replay (package donor). What
// the leader has heard of that may be old. So a loan names the lender's build, and a lender with a finding refuses.

// terms say how a leader goes on if no follower delivers, and its captures are known to be long.
type terms struct {
	patience time.Duration // then it captures
	// givesUp: it does not capture if a lender's state machine has died. Its own might too, and the group needs one that runs.
	givesUp bool
}

const (
	lenderWaitForSnapshot = time.Minute
	lenderWaitForCaller   = 5 * time.Second
)

// errCaptureHere means that the leader must capture the state itself.
var errCaptureHere = errors.New("no state was borrowed")

// A borrower gets states for a replica while that leads. It is safe for concurrent use.
type borrower struct {
	*member
	group *Group
	open  atomic.Int32 // the followers that are being asked
}

// applies implements stateBorrower.
func (b *borrower) applies() bool {
	if b.cfg.Borrow == nil || b.life().Halt() != nil || b.snapshotsFail() {
		return false
	}
	s := b.consensus.status()
	return s.Role == engine.RoleLeader && len(s.Membership.Members) > 1
}

// obtain implements stateBorrower.
func (b *borrower) obtain(ctx context.Context, pass pass, q LoanRequest, t terms) (*borrowedState, error) {
	var unaidedSince time.Time
	for b.applies() && pass.check() == nil {
		state, err := b.askFollowers(ctx, q)
		switch {
		case state != nil:
			return state, nil
		case b.ctx.Err() != nil:
			return nil, engine.ErrStopped
		case ctx.Err() != nil:
			return nil, engine.ErrDeadline.Because("no follower has captured the state in time: %v", context.Cause(ctx))
		case !b.captures.areLong():
			return nil, errCaptureHere
		case t.givesUp && errors.Is(err, engine.ErrMachineDown):
			// Nodes and clients would retry ErrMachineDown, until no state machine is left.
			return nil, engine.ErrConflict.Because("a machine has died in the capture, so no other was asked: %s; "+
				"see 'diarchy group status %s', and retry", err, b.cfg.Identity.Name)
		case unaidedSince.IsZero():
			unaidedSince = time.Now()
		case time.Since(unaidedSince) >= t.patience:
			b.log.Warn("commands wait while the leader captures its state, because no follower has done so in its place", "err", err)
			return nil, errCaptureHere
		}
		notify.Sleep(ctx, t.patience/10)
	}
	return nil, errCaptureHere
}

var errNoLender = errors.New("no follower is fit for it")

// askFollowers returns the first response, which has neither a state nor an error if captures are short. It asks the
// next follower when one has failed, or takes so long that it may hang.
func (b *borrower) askFollowers(ctx context.Context, q LoanRequest) (*borrowedState, error) {
	need := health.Need{After: q.After, Now: q.Now, InHaste: b.captures.areShort()}
	lenders := b.lenders(need)
	if len(lenders) == 0 || b.captures.areLong() { // then it is worth knowing who has a snapshot already
		b.group.AskPeers(ctx)
		lenders = b.lenders(need)
	}
	type answer struct {
		state *borrowedState
		err   error
	}
	answers, last, open := make(chan answer, len(lenders)), answer{err: errNoLender}, 0
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		for cancel(); open > 0; open-- {
			if late := <-answers; late.state != nil {
				late.state.close()
			}
		}
	}()
	for last.err != nil && len(lenders)+open > 0 {
		var overdue <-chan time.Time
		if len(lenders) > 0 {
			id := lenders[0]
			go func() {
				state, err := b.ask(ctx, id, need, q)
				answers <- answer{state, err}
			}()
			// It may have to end one capture, begin another, and store that.
			lenders, open, overdue = lenders[1:], open+1, time.After(patienceOfLeader+4*b.captures.took())
		}
		select {
		case <-overdue:
		case last = <-answers:
			if open--; errors.Is(last.err, engine.ErrMachineDown) {
				return nil, last.err // if captures kill the state machine, the next follower must keep its own
			}
		}
	}
	return last.state, last.err
}

func (b *borrower) lenders(need health.Need) []engine.NodeID {
	v := b.group.survey()
	replicas := slices.DeleteFunc(v.members(), func(r service.ReplicaStatus) bool { return b.cfg.isShort(r.Node) })
	return health.Lenders(replicas, &v.Report, need)
}

// ask gets one follower's state into a temporary file, and checks it.
func (b *borrower) ask(ctx context.Context, id engine.NodeID, need health.Need, q LoanRequest) (_ *borrowedState, err error) {
	b.open.Add(1)
	defer b.open.Add(-1)
	b.group.leaderLoop.wake() // the follower needs a point to compare
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go b.watch(ctx, id, need, cancel)

	s := &borrowedState{staged: b.staged}
	s.Loan, err = b.cfg.Borrow(ctx, id, q, s)
	if err == nil {
		b.captures.expect(s.Capture)
		if !isLong(s.Capture) {
			s.close()
			return nil, nil
		}
		err = b.check(ctx, q, s)
	}
	if err != nil {
		s.close()
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		b.log.Debug("no state from a follower", "follower", id, "err", err)
		return nil, fmt.Errorf("follower %s: %w", id, err)
	}
	return s, nil
}

// watch ends a request if the follower is no longer likely to respond.
func (b *borrower) watch(ctx context.Context, id engine.NodeID, need health.Need, end context.CancelCauseFunc) {
	need.InHaste = false // its capture makes it late
	for notify.Sleep(ctx, leadEvery) {
		v := b.group.survey()
		if r := v.judged(id); !v.Leads() {
			end(engine.ErrNotLeader)
		} else if !health.MayLend(&r, &v.Report, need) {
			end(fmt.Errorf("it can no longer lend: %s", health.Describe(&r)))
		}
	}
}

// check opens a state, and returns an error unless it is what this replica's own state machine would have written.
func (b *borrower) check(ctx context.Context, q LoanRequest, s *borrowedState) error {
	if err := s.open(); err != nil {
		return err
	}
	if err := b.progress.WaitAt(ctx, max(s.Position, b.consensus.status().Commit)); err != nil { // so it has passed the point too
		return err
	}
	_, _, _, history := b.progress.Get()
	own := b.group.Status().Machine
	switch opened, active := b.handle.OpenedAs(); {
	case s.Position < q.After || s.History != history:
		return errors.New("its state is too old")
	case s.payload.Info.Active.Name != active || s.payload.Info.MachineName != opened.Name || s.payload.Info.MachineVersion != opened.Version:
		return errors.New("its machine has another version")
	case donor.BuildsDiffer(&own, &service.MachineStatus{Machine: own.Machine, Build: s.Build}):
		return errors.New("its machine has another build")
	case !q.Handover && s.payload.Info.Number > 0 && (s.Point.Number < s.payload.Info.Number || !b.trail.Has(s.Epoch, s.Point)):
		return errors.New("its digests do not agree with the leader's")
	}
	return nil
}

// A borrowedState is written by a follower, and then read once, as a state machine's snapshot is.
type borrowedState struct {
	Loan
	staged  *staging.Store
	file    *staging.File // nil before the first byte
	payload *statefile.PayloadReader
}

func (s *borrowedState) Write(b []byte) (_ int, err error) {
	if s.file == nil {
		if s.file, err = s.staged.Temp(staging.Borrowed); err != nil {
			return 0, err
		}
	}
	return s.file.Write(b)
}

func (s *borrowedState) open() (err error) {
	if s.file == nil {
		return errors.New("it has sent no state")
	}
	if err = s.file.Rewind(); err == nil {
		s.payload, err = statefile.OpenPayload(s.file)
	}
	return err
}

// writer returns the state as a capture on this replica would have.
func (s *borrowedState) writer(ctx context.Context, c *GroupConfig) *statefile.PayloadWriter {
	info := s.payload.Info
	host := codec.HostRecord{At: s.Position, Number: info.Number, Group: c.Identity.ID, Skipped: info.Skipped, SkippedAt: info.SkippedAt}
	return &statefile.PayloadWriter{Ctx: ctx, Info: info, Machine: s, Host: host.Encode(), BytesPerSec: c.Snapshots.BytesPerSec}
}

// WriteTo implements fsm.Snapshot.
func (s *borrowedState) WriteTo(w io.Writer) (int64, error) { return io.Copy(w, s.payload) }

// Release implements fsm.Snapshot. Whoever has obtained the state closes it.
func (s *borrowedState) Release() {}

func (s *borrowedState) measure() (int64, time.Duration) { return s.payload.BytesRead.Load(), s.Cost }

func (s *borrowedState) close() {
	if s.payload != nil {
		s.payload.Close()
	}
	if s.file != nil {
		s.file.Remove()
	}
}

// A snapshotLoan is a leader's attempt to borrow the snapshot that is due.
type snapshotLoan struct {
	from   engine.Position // of the schedule, when the attempt began
	limit  int64           // of the log
	cancel context.CancelFunc
	ended  atomic.Bool
}

// leavesToFollower is called while a snapshot is due. It reports whether a follower is asked for it.
func (sn *snapshotter) leavesToFollower(c snapshotConditions) bool {
	switch l := sn.loan; {
	case l == nil:
	case !l.ended.Load() && !sn.schedule.Exceeds(l.limit):
		return true
	default:
		l.cancel()
		if sn.loan = nil; l.from == sn.schedule.From() { // it has brought no snapshot
			return false
		}
	}
	// A skip makes clients wait anyway, and needs its snapshot before the next command throws.
	if !sn.captures.borrower.applies() || c.isSkipping && !sn.captures.areLong() {
		return false
	}
	ctx, cancel := context.WithCancel(sn.ctx)
	l, q := &snapshotLoan{from: sn.schedule.From(), limit: sn.schedule.Limit(), cancel: cancel}, LoanRequest{After: sn.schedule.Oldest(sn.at), Now: sn.at}
	sn.loan = l
	sn.closing.Go(func() {
		defer sn.queue.Notify()
		defer l.ended.Store(true)
		defer cancel()
		sn.borrowSnapshot(ctx, q)
	})
	return true
}

// borrowSnapshot stores a follower's snapshot, if it can.
func (s *shared) borrowSnapshot(ctx context.Context, q LoanRequest) {
	store := func(ctx context.Context, w *statefile.PayloadWriter, at engine.Position) error {
		_, err := s.storeSnapshot(ctx, w, at)
		return err
	}
	for range 2 {
		switch err := s.captures.borrow(ctx, forSnapshot, q, terms{patience: lenderWaitForSnapshot}, store); {
		case err == nil:
			s.log.Info("a follower's snapshot is stored, because captures are long", "capture", s.captures.took())
			return
		case err == errCaptureHere || ctx.Err() != nil:
			return
		default:
			s.log.Info("a follower's snapshot was not stored", "err", err)
		}
		now := s.progress.Position() // an engine may refuse a snapshot from before a change of members
		q = LoanRequest{After: now, Now: now}
	}
}
