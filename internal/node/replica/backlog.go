package replica

import (
	"encoding/binary"
	"fmt"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/consumers"
)

// This file connects the table of consumers (package consumers) with the path of a write. delivery.go serves it.

// consumerView is the table of consumers as of the last whole batch. It is safe for concurrent use.
type consumerView struct {
	atomic.Pointer[consumers.Table]
	changes *notify.Signal
}

func (a *applier) publishConsumers() {
	if view := a.st.consumers.View(); a.consumers.Load() != view {
		a.departure.deliveredTo.Store(max(a.departure.deliveredTo.Load(), uint64(a.at))) // an event counts as an answer
		a.consumers.Store(view)
		a.consumers.changes.Raise()
	}
}

func (s *replicatedState) momentAt(number uint64, groupTime int64) consumers.Moment {
	return consumers.Moment{History: s.history, Number: number, Time: groupTime}
}

// changeConsumer executes a codec.ControlConsumer. Its results are those of executeControl.
func (a *applier) changeConsumer(d *codec.Decoder, at engine.Position) (refusal, err error) {
	change := consumers.ReadChange(d)
	if !d.Ended() {
		return nil, unknownEntry(at, errUnknownControl)
	}
	before := a.st.consumers.Events(change.Consumer)
	refusal = a.st.consumers.Apply(&change, a.st.momentAt(a.st.number, a.st.time))
	if change.Op == service.ConsumerSkip {
		a.controlValue = binary.AppendUvarint(nil, uint64(before-a.st.consumers.Events(change.Consumer)))
	}
	if a.storesEvents() && a.newestSnapshot.Load().At == 0 && change.Op == service.ConsumerCreate {
		a.snapshots.schedule.Urge(at) // only a snapshot can reset data that the machine keeps outside its directory
	}
	return refusal, nil
}

// storesEvents reports whether a restart would need the events of the entry in hand (see package resultstore).
func (a *applier) storesEvents() bool {
	return a.st.consumers.Len() > 0 && a.opened.Capabilities.Durable
}

// syncTickEvents stores the events of a tick, or recalls them if the machine had stored the tick.
func (a *applier) syncTickEvents(at engine.Position) error {
	switch {
	case !a.storesEvents() || a.skipTick:
	case at <= a.machineStoredTo:
		return a.stored.RecallEvents(&a.st.consumers, at, a.st.momentAt(a.st.number, a.st.time))
	default:
		a.stored.AddEvents(at, a.st.time)
		a.snapshots.schedule.AddBytes(a.stored.FlushEvents())
	}
	return nil
}

// A restriction is why a leader takes only commands that free room. The zero value stands for none.
type restriction struct {
	why string
	// passesRelays lets consumers of other groups deliver their events (see service.IdempotencyKey.RelaysEvent).
	passesRelays bool
}

// restriction returns the present one, if this replica leads.
func (loop *leaderLoop) restriction() restriction {
	if why := loop.noRoom(); why != "" {
		return restriction{why: why}
	}
	bytes, largest := loop.consumers.Load().Backlog()
	limit := loop.limits.Load().BacklogMax()
	if bytes < limit || loop.consensus.mustLead() != nil {
		return restriction{}
	}
	return restriction{
		why: fmt.Sprintf("its backlog of events is full: consumer %q must catch up, see 'diarchy explain backlog-full'", largest),
		// Without this bound, a stopped consumer at the end of a chain of groups would fill the memory.
		passesRelays: bytes/2 < limit,
	}
}
