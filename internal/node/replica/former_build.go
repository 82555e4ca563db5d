package replica

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/donor"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
)

// formerBuild keeps a new member from computing again, with another build, what the group has acknowledged. An engine sends a
// new member its log, as long as it has all of it. So the leader first takes a snapshot and cuts the log, if the member brings
// another build, or if the leader goes on from a former build's durable file. Any replica takes a snapshot of such a file at
// once, from which a recovery starts. It is safe for concurrent use.
type formerBuild struct {
	mu   sync.Mutex
	last *preparation // nil once its member was let through
}

var errCutting = engine.ErrChangeInProgress.Because(
	"the leader first takes a snapshot, so that the new replica gets the former build's state")

const (
	// buildWait is how long a new member's state machine may take to start, before its build counts as another.
	buildWait = 5 * time.Second
	// cutStallMax is how long a cut that writes nothing may hold up a new member.
	cutStallMax = time.Minute
	// cutValidFor is how long a finished preparation waits for the next attempt to add its member.
	cutValidFor  = 30 * time.Second
	cutPollEvery = 100 * time.Millisecond
)

// A preparation is the leader's work before it adds one member.
type preparation struct {
	node  engine.NodeID
	term  engine.Term
	done  chan struct{}
	ended time.Time // zero until done is closed; guarded by formerBuild.mu
}

// awaitCut returns nil when a member may be added. The work outlives ctx, because a large state takes longer than one step of a move.
func (f *formerBuild) awaitCut(ctx context.Context, l *leader, node engine.NodeID) error {
	p := f.prepare(l, node)
	select {
	case <-p.done:
	case <-ctx.Done():
		return errCutting
	}
	if p.node != node || p.term != l.term || l.hasEnded() {
		return errCutting
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.last == p {
		f.last = nil
	}
	return nil
}

// prepare returns the preparation for a member, or another one that must end first.
func (f *formerBuild) prepare(l *leader, node engine.NodeID) *preparation {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p := f.last; p != nil && (p.ended.IsZero() || p.node == node && p.term == l.term && time.Since(p.ended) < cutValidFor) {
		return p
	}
	p := &preparation{node: node, term: l.term, done: make(chan struct{})}
	f.last = p
	go func() {
		defer close(p.done)
		if err := f.cutIfNeeded(l, node); err != nil && !l.hasEnded() { // a lost voter must be replaced all the same
			l.log.Warn("a new replica may execute the commands of another build, and get another state", "node", l.cfg.NameOf(node), "err", err)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		p.ended = time.Now()
	}()
	return p
}

// bringsOtherBuild reports whether a new member might compute another state from the log than this leader has.
func bringsOtherBuild(l *leader, node engine.NodeID) bool {
	if l.cfg.FreshPeerState == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(l.ctx, buildWait)
	defer cancel()
	for {
		theirs, ok := l.cfg.FreshPeerState(ctx, node)
		own := l.group.Status()
		if ok && donor.ReplaysAlike(&own.Machine, &theirs.Machine) {
			return false
		}
		if ok && !willReportBuild(&own.Machine, &theirs.Machine, l.group.Eras().Now) || !notify.Sleep(ctx, cutPollEvery) {
			return true
		}
	}
}

// willReportBuild reports whether a state machine is starting, and so has yet to report its build. After a switch or a
// purge, a new member cannot start its own before it has been added, because it needs the group's state.
func willReportBuild(leader, fresh *service.MachineStatus, era service.Era) bool {
	starting := life.Starting.String()
	return leader.State == starting || fresh.State == starting && era.Number == 0
}

// cutIfNeeded repeats cut until that has a result, or stalls.
func (f *formerBuild) cutIfNeeded(l *leader, node engine.NodeID) error {
	if !l.buildOrigin.get().Kept && !bringsOtherBuild(l, node) {
		return nil
	}
	ctx, cancel := context.WithCancel(l.ctx)
	defer cancel()
	l.isCuttingLog.Store(true)
	defer l.isCuttingLog.Store(false)
	result := make(chan error, 1)
	go func() { // a state machine that hangs may ignore ctx
		err := f.cut(ctx, l.group)
		for err == errCutting && !l.hasEnded() && notify.Sleep(ctx, cutPollEvery) {
			err = f.cut(ctx, l.group)
		}
		result <- err
	}()
	for written, since := int64(0), time.Now(); time.Since(since) < cutStallMax; {
		select {
		case err := <-result:
			return err
		case <-time.After(time.Second):
		}
		if now := l.snapshotBytes.Load(); now != written && now != 0 {
			written, since = now, time.Now()
		}
	}
	return errors.New("the leader's snapshot makes no progress")
}

var errWholeLog = errors.New("the engine keeps its whole log")

// cut returns errCutting if another try may succeed.
func (f *formerBuild) cut(ctx context.Context, g *Group) error {
	switch l := g.a.life(); {
	case !g.consensus.trimsLog():
		return errWholeLog
	case l.Phase() == life.Starting || l.Phase() == life.Replaying:
		return errCutting
	case !l.IsSound() || g.a.snapshotsFail() || g.a.needsOldSnapshot():
		return errors.New("the leader cannot take a snapshot")
	}
	purpose := forSnapshot
	if g.a.buildOrigin.get().Kept { // a follower with the same build may have replayed the log
		purpose = forOwnSnapshot
	}
	// Status.First cannot tell that this is needless: an engine may send its peers older entries than it gives its host.
	if g.consensus.status().Snapshot == 0 {
		if _, err := g.a.takeSnapshot(ctx, purpose); err != nil {
			return err
		}
	}
	for range entriesKeptMax {
		if g.proposer.tick(ctx) != nil {
			return errCutting
		}
	}
	if _, err := g.a.takeSnapshot(ctx, purpose); err != nil {
		return err
	}
	if !health.NeedsSnapshot(0, g.consensus.status().First) {
		return errWholeLog
	}
	g.a.queue.Do(func(a *applier) {
		if a != nil {
			a.divergence.audit.Origin.Kept = false
			a.divergence.publishAudit()
		}
	})
	return nil
}
