package supervisor

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// This file recovers a replica of a running node, for a failover. The replica's own loop does it (reopen.go): it
// closes the replica, and recovers its directory before it opens it again. So a failure is retried and reported like
// any other failure to start.

var errRecovering = errors.New("a take-over recovers it")

// A node recovers a few replicas at a time. Each recovery holds a whole file of its log in memory, and if all shared the
// disk, the first group would serve no sooner than the last.
const (
	recoveriesAtOnce = 8
	// slowRecovery is the time after which a recovery no longer delays the next one. Its group may be large, or its disk may hang.
	slowRecovery = 5 * time.Second
)

// recoverySlots has an element for each recovery that delays others.
type recoverySlots chan struct{}

// acquire waits for a turn, which lasts until "end" is called or slowRecovery has passed.
func (t recoverySlots) acquire(ctx context.Context) (end func(), err error) {
	select {
	case t <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	pass := sync.OnceFunc(func() { <-t })
	slow := time.AfterFunc(slowRecovery, pass)
	return func() { slow.Stop(); pass() }, nil
}

// recoveryRequest says that a replica is to be recovered. It is not stored, because whoever has given it gives it again.
type recoveryRequest struct {
	signal chan struct{} // buffers one signal
	params atomic.Pointer[recoveryParams]
}

type recoveryParams struct {
	incarnation uint32 // the one that ends
	survivors   []engine.NodeID
}

// RecoverWith makes the replica go on among the given survivors, unless it has left that incarnation. It does not wait.
func (r *Replica) RecoverWith(incarnation uint32, survivors []engine.NodeID) {
	if r.Info().Incarnation == incarnation {
		r.recovery.params.Store(&recoveryParams{incarnation, survivors})
		notify.Poke(r.recovery.signal)
	}
}

// dueRecovery returns nil unless the replica has yet to be recovered.
func (r *Replica) dueRecovery() *recoveryParams {
	if t := r.recovery.params.Load(); t != nil && t.incarnation == r.Info().Incarnation {
		return t
	}
	return nil
}

// recoverIfDue is called while the replica is closed.
func (r *Replica) recoverIfDue(ctx context.Context) error {
	t := r.dueRecovery()
	if t == nil {
		return nil
	}
	endTurn, err := r.recovering.acquire(ctx)
	if err != nil {
		return err
	}
	defer endTurn()
	r.recordMu.Lock()
	defer r.recordMu.Unlock()
	record, err := r.cfg.Dir.RecoverClosed(ctx, r.GroupID, t.incarnation, t.survivors, r.cfg.Engines, r.cfg.Now)
	if err != nil {
		return fmt.Errorf("its recovery in a take-over: %w", err)
	}
	r.mu.Lock()
	r.record = *record
	r.mu.Unlock()
	r.cfg.Log.Warn("a take-over has recovered a replica", "group", record.Group.Name, "incarnation", record.Group.Incarnation)
	return nil
}
