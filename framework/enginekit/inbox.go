package enginekit

import (
	"cmp"
	"sync"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
)

// Inbox is the queue of proposals that an engine has accepted. Propose may be called from
// any goroutine and never blocks; the engine takes proposals out when it is ready. The
// proposals without an outcome are limited in number and in bytes. An engine that embeds
// an Inbox has the method Propose.
//
// An engine may use the inbox's lock for its own data, if this data must change together
// with the queue. While the engine holds the lock, it may call only IsRefusing.
//
// Invariants, under the lock: the queue "waiting" is empty while "refusal" is set; "held"
// and "heldBytes" count all accepted proposals without an outcome, whether still waiting or
// taken.
type Inbox struct {
	sync.Mutex
	host                              engine.Host
	wake                              func()
	entryBytesMax, countMax, bytesMax int
	muted                             atomic.Bool

	waiting   []engine.Proposal
	refusal   *engine.Error
	held      int
	heldBytes int
}

// NewInbox returns an inbox that refuses everything, as a replica must while it does not
// lead. It uses Host, QueueMax and QueueBytesMax of c; zero limits mean 16,384 proposals
// and 64 MiB. The function "wake" is called when there are proposals to take, and must not
// block.
func NewInbox(c *engine.Config, entryBytesMax int, wake func()) *Inbox {
	return &Inbox{
		host: c.Host, wake: wake, refusal: engine.ErrNotLeader,
		entryBytesMax: entryBytesMax, countMax: cmp.Or(c.QueueMax, 16<<10), bytesMax: cmp.Or(c.QueueBytesMax, 64<<20),
	}
}

// Propose implements engine.Engine.
func (in *Inbox) Propose(batch []engine.Proposal) {
	var refused []engine.Outcome
	took, full := false, false
	in.Lock()
	for i := range batch {
		p := &batch[i]
		err := in.admit(p)
		if full = full || err == engine.ErrBusy; full {
			err = engine.ErrBusy // later proposals of the batch are refused too, to keep the order
		}
		if err != nil {
			refused = append(refused, engine.Outcome{Ref: p.Ref, Err: err})
			continue
		}
		in.waiting = append(in.waiting, engine.Proposal{})
		w := &in.waiting[len(in.waiting)-1] // set field by field: copying a struct that was just written stalls the processor
		w.Kind, w.Data, w.Ref = p.Kind, p.Data, p.Ref
		in.held++
		in.heldBytes += len(p.Data)
		took = true
	}
	in.Unlock()
	if took {
		in.wake()
	}
	if len(refused) > 0 {
		in.host.Resolve(refused)
	}
}

// admit returns the reason for refusing a proposal, or nil. The caller holds the lock.
func (in *Inbox) admit(p *engine.Proposal) *engine.Error {
	switch {
	case in.refusal != nil:
		return in.refusal
	case len(p.Data) > in.entryBytesMax:
		return engine.ErrTooLarge.Because("entry of %d bytes: this engine was started for up to %d", len(p.Data), in.entryBytesMax)
	case p.Kind != engine.KindCommand && p.Kind != engine.KindControl:
		return engine.ErrInvalid.Because("an entry of unknown kind %d", p.Kind)
	case in.held >= in.countMax, in.heldBytes+len(p.Data) > in.bytesMax:
		return engine.ErrBusy
	}
	return nil
}

// Open makes the inbox accept proposals.
func (in *Inbox) Open() {
	in.Lock()
	in.refusal = nil
	in.Unlock()
}

// Refuse answers all waiting and all future proposals with the given error. The error's
// Happened must be No.
func (in *Inbox) Refuse(why *engine.Error) {
	in.Lock()
	in.refusal = why
	waiting := in.waiting
	in.waiting = nil
	in.Unlock()
	in.Reject(waiting, why)
}

// IsRefusing reports whether the inbox refuses all proposals. The caller holds the lock.
func (in *Inbox) IsRefusing() bool { return in.refusal != nil }

// Held returns the number of accepted proposals that have no outcome yet, whether waiting or taken.
func (in *Inbox) Held() int {
	in.Lock()
	defer in.Unlock()
	return in.held
}

// Take removes and returns the oldest proposals. The given function gets the waiting
// proposals, perhaps none, and returns how many to take; nil takes all. This function is
// called under the lock. After the call, the caller must use only the result, because the
// inbox may keep the memory of the slice "into".
func (in *Inbox) Take(into []engine.Proposal, choose func(waiting []engine.Proposal) int) []engine.Proposal {
	into = into[:0]
	in.Lock()
	defer in.Unlock()
	n := len(in.waiting)
	if choose != nil {
		n = choose(in.waiting)
	}
	switch n {
	case 0:
		return into
	case len(in.waiting):
		into, in.waiting = in.waiting, into
		return into
	}
	into = append(into, in.waiting[:n]...)
	rest := copy(in.waiting, in.waiting[n:])
	clear(in.waiting[rest:])
	in.waiting = in.waiting[:rest]
	return into
}

// Reject answers proposals that were taken but did not happen.
func (in *Inbox) Reject(taken []engine.Proposal, why *engine.Error) {
	if len(taken) == 0 {
		return
	}
	bytes := 0
	outcomes := make([]engine.Outcome, len(taken))
	for i := range taken {
		outcomes[i] = engine.Outcome{Ref: taken[i].Ref, Err: why}
		bytes += len(taken[i].Data)
	}
	in.Settle(outcomes, bytes)
}

// Settle reports the outcomes of taken proposals to the host and frees their room in the
// inbox. The parameter "bytes" is the total length of the proposals' data.
func (in *Inbox) Settle(outcomes []engine.Outcome, bytes int) {
	if len(outcomes) == 0 {
		return
	}
	in.Lock()
	in.held -= len(outcomes)
	in.heldBytes -= bytes
	in.Unlock()
	if !in.IsMuted() {
		in.host.Resolve(outcomes)
	}
}

// Mute stops the inbox from reporting outcomes to the host. It is for a Close that
// returns before everything has ended.
func (in *Inbox) Mute() { in.muted.Store(true) }

// IsMuted reports whether Mute was called.
func (in *Inbox) IsMuted() bool { return in.muted.Load() }
