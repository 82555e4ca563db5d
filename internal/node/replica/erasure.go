package replica

import (
	"context"
	"encoding/binary"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
)

// Data that a state machine has deleted can live on beside it. This file drops the results that have it, and erasure_purge.go all the rest.

// expiryEvery is how often a leader looks for results that have passed their lifetime. It first leads and runs for so
// long, so that clients which have waited through an outage can repeat their commands.
const expiryEvery = time.Minute

// A resultExpiry proposes codec.ControlExpireResults, but only if that drops something: an idle group writes nothing.
type resultExpiry struct {
	lookedAt time.Time   // only the leaderLoop's goroutine uses it
	isDue    atomic.Bool // set by the applier
}

func (e *resultExpiry) consider(ctx context.Context, l *leader) {
	now, isKnown := l.cfg.now()
	switch {
	case e.lookedAt.IsZero(), !isKnown, l.level.Load() < level.ResultLifetime, !l.life().IsSound():
		e.lookedAt = time.Now()
	case e.isDue.Swap(false):
		l.proposeIfHealthy(ctx, []byte{byte(codec.ControlExpireResults)})
	case time.Since(e.lookedAt) >= expiryEvery && l.handle.IsHealthy(patienceOfLeader):
		e.lookedAt = time.Now()
		l.queue.Do(func(a *applier) {
			if a == nil || a.machine == nil {
				return
			}
			next := max(now.UnixNano(), a.st.time)
			isOld := outside(next-int64(sessions.ResultLifetime), next)
			e.isDue.Store(a.st.sessions.HasResults(isOld) || a.calls.HasAnswers(isOld))
		})
	}
}

// outside selects the times up to the first, and those after the present: a restore may have set the group's time back.
func outside(through, now int64) func(int64) bool {
	return func(t int64) bool { return t <= through || t > now }
}

// dropResults executes an entry that drops the results of sessions and calls up to a time.
func dropResults(x *execution, through int64, at engine.Position) {
	isOld := outside(through, x.st.time)
	x.st.sessions.ExpireResults(isOld)
	if x.lacksOutputs(at) { // in a replay, the calls are further than the group's time
		x.calls.ExpireAnswers(isOld)
	}
}

// beginPurge executes a codec.ControlPurge. Its proposer gets the position.
func beginPurge(a *applier, d *codec.Decoder, at engine.Position) error {
	through := int64(d.Uint64())
	if d.Bad {
		return unknownEntry(at, errUnknownControl)
	}
	dropResults(&a.execution, through, at)
	a.stored.BeginPurge()
	a.controlValue = binary.AppendUvarint(nil, uint64(at))
	return nil
}
