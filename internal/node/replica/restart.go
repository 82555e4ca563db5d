package replica

import (
	"cmp"
	"errors"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/consumers"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/keys"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/resultstore"
)

// A machine is never repaired. Whatever is wrong, the applier closes it, and starts another from a snapshot and the log
// (reload.go). The causes differ only in what is reset in between, and this file has them all.

// A closeCause is why the applier closes its machine.
type closeCause uint8

const (
	toLoad       closeCause = iota // the applier is about to start a machine: the first, the next, or one for an installed snapshot
	toRestore                      // the log restores a backup, which needs a fresh machine
	toMakeWay                      // its files must go before a snapshot fits (old_files.go)
	toReopen                       // the log raises a limit, which only a fresh machine can get
	toReplay                       // the results of commands that it has stored are needed, and lost
	toSkip                         // a command has thrown, and may have left some of its effects
	toUndo                         // the machine has executed a command that the group has skipped
	toRebuild                      // another replica's state replaces this one's
	toShrink                       // the same state is loaded again, without what was deleted from it
	toSpare                        // the node lacks the memory for the machine
	afterLoss                      // the machine has died, has hung, or could not start
	toFreeDisk                     // its reload would fill the disk (reload_space.go)
	withoutState                   // there is no state to start from
	atClose                        // the replica or the Playback ends
)

// A closeRule says what happens together with the closing of a machine. The zero value only closes it.
type closeRule struct {
	event life.Event // for the machine's life, once the machine is closed
	// leaves: the event comes first instead, because closing takes time, and the requests that arrive meanwhile must
	// be sent to another replica. Afterwards the callers that wait are failed. For all other causes they wait on.
	leaves       bool
	pause        pauseRule
	dir          dirRule
	dropsOutputs bool // the next machine's snapshot and replay replace all events and calls
	dropsTables  bool // the memory of keys and backlogs is freed. The next machine gets them from the snapshot and the log
	inPlace      bool // the next machine goes on at the same entry, so the entries in the queue stay valid
}

// A pauseRule says when the next machine may start.
type pauseRule uint8

const (
	pauseAsItWas pauseRule = iota // the caller starts one itself, or none follows
	pauseNone
	pauseBrief   // TakeState may end it earlier
	pauseGrowing // until a machine has run for a while
)

// A dirRule says whether the next machine gets the directory of this one.
type dirRule uint8

const (
	dirKept             dirRule = iota
	dirDropped                  // damaged files would keep the next machine from opening
	dirDroppedIfDurable         // its data has the effect of the command
)

// closeRules has the rule for each cause. A skip has no event here: life.SkipBegan must come before the
// call that has thrown ends (beginSkip). Whatever the cause, no machine starts on data that was rewritten (discardRewrittenData).
var closeRules = [...]closeRule{
	toLoad:       {event: life.Started},
	toRestore:    {inPlace: true},
	toMakeWay:    {inPlace: true},
	toReopen:     {inPlace: true},
	toReplay:     {event: life.Started, pause: pauseNone},
	toSkip:       {pause: pauseNone},
	toUndo:       {pause: pauseNone, dir: dirDroppedIfDurable, dropsOutputs: true},
	toRebuild:    {event: life.Rebuilt, pause: pauseNone, dir: dirDropped, dropsOutputs: true},
	toShrink:     {event: life.Started, pause: pauseNone},
	toSpare:      {event: life.StoodAside, pause: pauseNone, leaves: true, dropsTables: true},
	afterLoss:    {event: life.Lost, pause: pauseGrowing},
	toFreeDisk:   {event: life.Lost, pause: pauseGrowing, dir: dirDropped},
	withoutState: {event: life.FoundNoState, pause: pauseBrief},
	atClose:      {},
}

// closeMachine closes the machine, if there is one, and follows the rule for the cause. Only afterLoss and toFreeDisk need an error.
// Only the applier's goroutine may call it.
func (a *applier) closeMachine(cause closeCause, err error) {
	rule := &closeRules[cause]
	a.planStart(rule.pause)
	a.reloadGuard.End()
	if cause == toRebuild {
		a.reloadGuard.EndPause()
	}
	if rule.dropsOutputs {
		a.discardOutputs()
	}
	if rule.leaves {
		a.handle.OnBecause(rule.event, err)
	}
	a.upgrades.closeInPlace()
	a.machine, a.opened = nil, fsmhandle.WithoutFuncs(a.opened)
	a.captures.setHeld(false)
	a.checker.reset()
	a.closeHeld(a.handle.Detach())
	if rule.dropsTables {
		a.st.keys, a.st.consumers = keys.New(a.st.limits.Limits), consumers.Table{}
		a.keys.Store(a.st.keys)
		a.publishConsumers()
	}
	if rule.dir == dirDropped || rule.dir == dirDroppedIfDurable && a.opened.Capabilities.Durable {
		a.launcher.Dirs.Abandon(a.machineDir)()
	}
	if !rule.leaves {
		a.handle.OnBecause(rule.event, err)
	}
	if a.life().Phase() == life.Down {
		a.runningSince = time.Time{}
	}
	if !rule.inPlace {
		a.queue.FallBehind()
	}
	a.changed()
	if rule.leaves {
		a.sendCallersAway()
	}
}

func (s *shared) closeHeld(h *fsmhandle.Ref) {
	if h == nil {
		return
	}
	s.handle.Quiesce(h)
	if err := h.Close(); err != nil {
		s.log.Warn("close machine", "err", err)
	}
}

const (
	backoffMin  = 100 * time.Millisecond
	backoffMax  = 10 * time.Second
	steadyAfter = 30 * time.Second
)

// planStart sets the time at which the next machine may start.
func (a *applier) planStart(pause pauseRule) {
	switch pause {
	case pauseNone:
		a.reloadAt = time.Time{}
	case pauseBrief:
		a.reloadAt = time.Now().Add(leadEvery)
	case pauseGrowing:
		a.backoff = a.nextBackoff()
		a.reloadAt = time.Now().Add(a.backoff)
	}
}

func (a *applier) nextBackoff() time.Duration {
	if !a.runningSince.IsZero() && time.Since(a.runningSince) >= steadyAfter {
		return backoffMin
	}
	return min(max(2*a.backoff, backoffMin), backoffMax)
}

// machineLost closes the machine after an error. The applier never gives up: an operator may
// repair the cause, and meanwhile the replica still stores and votes.
func (a *applier) machineLost(err error) {
	switch {
	case a.ctx.Err() != nil:
	case a.life().MustStandAside() || errors.Is(err, life.ErrAside):
		a.standAside()
	case errors.Is(err, resultstore.ErrMissing) && !a.stored.HasFailedReplay():
		a.log.Warn("the replica loads its snapshot, and executes the log again", "err", err)
		a.closeMachine(toReplay, nil)
	case errors.Is(err, errNoState):
		a.closeMachine(withoutState, nil)
	case mustDiscardReload(a, err):
		discardReload(a, err)
	default:
		if errors.Is(err, resultstore.ErrMissing) {
			err = cmp.Or(a.putOffReplay(), err)
		}
		if errors.Is(err, fsm.ErrHung) {
			a.pace.halvings = batchHalvings
		}
		a.metrics.lost(err)
		a.log.Error("machine lost", "err", err, "number", a.st.number, "retry_in", a.nextBackoff())
		a.closeMachine(afterLoss, err)
	}
}
