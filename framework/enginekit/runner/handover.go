package runner

import (
	"cmp"
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
)

// A handover asks the loop to transfer the leadership of a term.
type handover struct {
	to   protocol.ID
	term engine.Term
}

// Transfer implements engine.Engine. Proposals wait in the inbox meanwhile, and are refused when the successor campaigns.
func (r *replica) Transfer(ctx context.Context, to engine.NodeID) error {
	if err := cmp.Or(r.CheckRunning(), r.features.CheckTransfer()); err != nil {
		return err
	}
	release, err := r.BeginChange()
	if err != nil {
		return err
	}
	defer release()
	s := r.Status()
	if err := r.CheckTransfer(&s, to); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 2*protocol.ElectionTicks*r.tick+time.Second)
	defer cancel()
	r.setHandover(&handover{to: r.idOf(to), term: s.Term})
	defer r.setHandover(nil)
	return r.AwaitTransfer(ctx, r.Status, s.Term)
}

func (r *replica) setHandover(h *handover) {
	r.handover.Store(h)
	r.wake()
}

// followHandover tells the node when a call of Transfer begins or ends.
func (l *loop) followHandover() {
	h := l.r.handover.Load()
	if h == l.handover {
		return
	}
	l.handover = h
	l.n.EndHandover()
	if h != nil && l.leads() && l.n.Status().Term == h.term {
		l.n.BeginHandover(h.to)
	}
}
