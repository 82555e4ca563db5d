package replica

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/pending"
)

// A proposer is the way into the log, for commands and for the framework's own entries. It is safe for concurrent use.
type proposer struct {
	*member
	leaderLoop *leaderLoop
	stopping   *atomic.Bool // Group.closing
	follows    atomic.Bool  // the replica does not lead; it lags a little behind the engine
	screening  screening
	sessions   sessionBatches
	gate       commandGate
}

// ProposeAsync proposes many commands. It calls the given function once for each command,
// from any goroutine. The function must not block. If the queue is full for one command,
// the later commands are refused too, so that no command overtakes another. The errors are
// those of Propose.
func (g *Group) ProposeAsync(ctx context.Context, cs []service.Command, done func(i int, r service.Receipt, err error)) {
	if r := g.leaderLoop.restriction(); r.why != "" || g.proposer.screening.commands.Load() > 0 || g.proposer.mayOweSeed() {
		g.proposer.screen(ctx, r, cs, done)
		return
	}
	g.proposer.admit(ctx, cs, map[int]error{}, done)
}

// Propose executes a command and returns its result. Errors:
//   - did not happen: ErrNotLeader, ErrBusy, ErrHalted, ErrTooLarge, ErrDeadline,
//     ErrStopped, ErrMachineDown, ErrWindow, ErrOutOfOrder, ErrNoRoom, ErrKeyReused, ErrTooManyKeys
//   - may have happened: ErrMaybe (also when ctx ends after the command was sent),
//     ErrSessionExpired
//   - happened: ErrResultGone, ErrWaiting, ErrGivenUp
func (g *Group) Propose(ctx context.Context, c service.Command) (service.Receipt, error) {
	return notify.Await(c, func(cs []service.Command, done func(int, service.Receipt, error)) {
		g.ProposeAsync(ctx, cs, done)
	})
}

// control proposes one of the framework's own entries and waits for the answer.
func (p *proposer) control(ctx context.Context, body []byte) (service.Receipt, error) {
	if err := p.canPropose(ctx); err != nil {
		return service.Receipt{}, err
	}
	if err := p.renumberFirst(ctx, codec.Control(body[0])); err != nil {
		return service.Receipt{}, err
	}
	return p.controlUnchecked(ctx, body)
}

// controlUnchecked is like control, but also proposes while the machine is halted.
func (p *proposer) controlUnchecked(ctx context.Context, body []byte) (service.Receipt, error) {
	return notify.Await(service.Command{Data: body}, func(cs []service.Command, done func(int, service.Receipt, error)) {
		p.submit(ctx, engine.KindControl, cs, map[int]error{}, done)
	})
}

// controlBriefly is for the leader's own entries, for which it has little patience.
func (p *proposer) controlBriefly(ctx context.Context, body []byte) error {
	ctx, cancel := context.WithTimeout(ctx, patienceOfLeader)
	defer cancel()
	_, err := p.control(ctx, body)
	return err
}

// tick returns when an entry that has nothing but the time has been applied.
func (p *proposer) tick(ctx context.Context) error { return p.controlBriefly(ctx, codec.Tick(0)) }

// followLevel raises the group to the cluster's feature level now. A quiet leader would do it seconds later.
func (p *proposer) followLevel(ctx context.Context) (err error) {
	if raise := p.nextLevel(); raise != nil {
		_, err = p.control(ctx, raise)
	}
	return err
}

// submit is the only way into the log. Each entry gets exactly one answer: its refusal, the
// engine's error, the applier's result, or ErrMaybe when ctx ends. The map "refused" has the
// commands that the caller has refused already.
func (p *proposer) submit(ctx context.Context, kind engine.Kind, cs []service.Command, refused map[int]error, done func(int, service.Receipt, error)) {
	p.submitAfter(ctx, 0, kind, cs, refused, done)
}

// submitAfter is submit for commands that have waited for admission. That time counts in their latency.
func (p *proposer) submitAfter(ctx context.Context, waited time.Duration, kind engine.Kind, cs []service.Command, refused map[int]error, done func(int, service.Receipt, error)) {
	w := pending.NewCall(len(cs), done)
	defer w.Submitted()
	w.Waited = waited
	if kind == engine.KindControl {
		w.Control = codec.Control(cs[0].Data[0])
	}
	if kind == engine.KindCommand {
		w.Failures = p.metrics
		cs = p.unquoteKeys(cs, refused)
		p.checkCommands(ctx, cs, refused)
	}
	seed := p.enqueueSeed(len(cs), refused)
	batch := p.enqueue(w, kind, cs, refused)
	for i, err := range refused {
		w.Complete(i, service.Receipt{}, err)
	}
	if len(batch) > 0 && ctx.Done() != nil {
		refs := make([]uint64, len(batch))
		for i := range batch {
			refs[i] = batch[i].Ref
		}
		w.OnCancel(ctx, func() { p.abandon(refs, ctx.Err()) })
	}
	if len(seed) > 0 {
		batch = append(seed, batch...)
	}
	if len(batch) > 0 {
		p.consensus.propose(batch)
	}
}

// enqueueSeed returns the codec.ControlSeed that must precede n entries, if one is due. Each batch brings its own until one
// is applied, so no command of a new group waits for that. If the seed is refused, so are the entries.
func (p *proposer) enqueueSeed(n int, refused map[int]error) []engine.Proposal {
	if !p.seedIsDue.Load() || !p.allRead(level.Seeds) || len(refused) == n {
		return nil
	}
	w := pending.NewCall(1, func(int, service.Receipt, error) {})
	defer w.Submitted()
	w.Control = codec.ControlSeed
	seed, own := drawSeed(), map[int]error{}
	batch := p.enqueue(w, engine.KindControl, []service.Command{{Data: append([]byte{byte(codec.ControlSeed)}, seed[:]...)}}, own)
	if own[0] != nil {
		refuseAll(n, refused, own[0])
	}
	return batch
}

func refuseAll(n int, refused map[int]error, err error) {
	for i := range n {
		refused[i] = cmp.Or(refused[i], err)
	}
}

// mayOweSeed reports whether the group may be new, and its machine has yet to say whether it takes a seed.
func (p *proposer) mayOweSeed() bool {
	select {
	case <-p.loaded:
		return false
	default:
		return p.allRead(level.Seeds) && p.consensus.status().Snapshot == 0
	}
}

// awaitFirstMachine returns nil once mayOweSeed is false. Its errors mean "did not happen".
func (p *proposer) awaitFirstMachine(ctx context.Context) error {
	for p.mayOweSeed() {
		if err := cmp.Or(p.consensus.mustLead(), p.canPropose(context.WithoutCancel(ctx))); err != nil {
			return err
		}
		select {
		case <-p.loaded:
		case <-time.After(leadEvery):
		case <-ctx.Done():
			return engine.ErrMachineDown.Because("the leader's state machine has not started yet: "+
				"retry, and if this lasts see 'diarchy group status %s'", p.cfg.Identity.Name)
		}
	}
	return nil
}

// canPropose returns an error if this replica cannot propose anything now.
func (p *proposer) canPropose(ctx context.Context) error {
	if p.stopping.Load() {
		return engine.ErrStopped
	}
	if ctx.Err() != nil {
		return engine.ErrDeadline
	}
	return p.leaderLoop.checkHalted()
}

// checkCommands adds to the map "refused".
func (p *proposer) checkCommands(ctx context.Context, cs []service.Command, refused map[int]error) {
	for i := range cs {
		if err := p.checkCommand(ctx, &cs[i]); err != nil {
			refused[i] = err
		}
	}
}

func (p *proposer) checkCommand(ctx context.Context, c *service.Command) error {
	if err := p.canPropose(ctx); err != nil {
		return err
	}
	if p.isDistrusted() {
		return p.whyQuarantined()
	}
	if err := cmp.Or(p.checkRenumbered(), p.checkLoaded(), checkVotersAgree(p.shared)); err != nil {
		return err
	}
	if size := codec.CommandBytes(c); size > p.cfg.Limits.CommandBytes {
		return engine.ErrTooLarge.Because("command of %d bytes; this group takes up to %d (limits.command_bytes)", size, p.cfg.Limits.CommandBytes)
	}
	if c.Session.ID != (service.SessionID{}) && c.Session.Seq == 0 {
		return engine.ErrInvalid.Because("sequence numbers of a session start at 1")
	}
	if c.Key.Name != "" {
		return p.checkKey(c.Key)
	}
	return nil
}

// enqueue registers the caller for all commands that are not refused, and encodes them. It adds
// the commands that it cannot take now to the map "refused".
func (p *proposer) enqueue(w *pending.Call, kind engine.Kind, cs []service.Command, refused map[int]error) []engine.Proposal {
	now := p.cfg.Now()
	began := now.Sub(p.openedAt) - w.Waited
	now, ok := p.cfg.ClusterTime(now)
	if !ok {
		refuseAll(len(cs), refused, p.notYet())
		return nil
	}
	batch := w.Single[:0]
	if len(cs) > 1 {
		batch = make([]engine.Proposal, 0, len(cs))
	}
	var room entryRoom
	withOwner := p.allRead(level.SessionOwners)
	full := false
	p.pending.Lock()
	leaving := p.departure.leaving.Load() > 0                      // under the lock, so that leave fails every caller that gets past this
	saving := kind == engine.KindCommand && p.gate.isClosed.Load() // likewise, so that settle sees that caller
	for i := range cs {
		if leaving && refused[i] == nil {
			refused[i] = errLeaving
		}
		if saving && refused[i] == nil {
			refused[i] = errSaving
		}
		if refused[i] != nil {
			continue
		}
		n := codec.EncodedBytes(&cs[i], withOwner)
		var ref uint64
		if !full {
			ref = p.pending.AddLocked(w, i, n, began, pending.TimesOf(&cs[i]))
		}
		if full = ref == 0; full {
			p.metrics.full.Inc()
			refused[i] = engine.ErrBusy
			continue
		}
		room.left += n
		batch = append(batch, engine.Proposal{Kind: kind, Ref: ref})
	}
	p.pending.Unlock()
	rest := batch
	for i := range cs {
		if refused[i] == nil {
			rest[0].Data = codec.AppendEntry(room.take(codec.EncodedBytes(&cs[i], withOwner)), p.origin, rest[0].Ref, now.UnixNano(), &cs[i], withOwner)
			rest = rest[1:]
		}
	}
	return batch
}

// abandon answers the commands whose context has ended, unless they have their answers already.
func (p *proposer) abandon(refs []uint64, why error) {
	for _, ref := range refs {
		if w, ok := p.pending.Take(ref); ok {
			w.Caller.Complete(w.Index, service.Receipt{}, errUnanswered(why))
		}
	}
}

func errUnanswered(why error) error {
	return engine.ErrMaybe.Because("no answer in time (%v): the command may have happened, or may yet", why)
}

// entryRoom allocates memory for the entries of a batch, in pieces that several entries
// share. The pieces are small, because a piece stays in memory as long as one of its
// entries is in use.
type entryRoom struct {
	left  int
	piece []byte
}

const entryPieceBytes = 16 << 10

func (r *entryRoom) take(n int) []byte {
	if n > len(r.piece) {
		if n > entryPieceBytes/4 {
			r.left -= n
			return make([]byte, 0, n)
		}
		r.piece = make([]byte, max(n, min(r.left, entryPieceBytes)))
	}
	r.left -= n
	p := r.piece[:0:n]
	r.piece = r.piece[n:]
	return p
}
