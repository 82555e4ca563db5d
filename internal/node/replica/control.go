package replica

import (
	"encoding/binary"
	"errors"
	"math"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
)

var errUnknownControl = errors.New("unknown or malformed control entry")

// applyControl carries out one of the framework's own entries. It answers the proposer at
// once, because the machine may fail at the next entry.
func (a *applier) applyControl(h *codec.Header, data []byte, at engine.Position) error {
	isNewTime := a.st.level >= level.NewTickTimes && len(data) > 0 && codec.Control(data[0]) == codec.ControlTick
	if !isNewTime {
		a.st.advanceTime(h.Time)
	}
	var refusal error
	execute := func(skip bool) (err error) {
		if isNewTime { // only now: a halted replica comes to this entry more often than the others
			a.st.advanceTime(newTickTime(a.st.time, h))
		}
		a.skipTick, a.controlValue = skip, nil
		refusal, err = a.executeControl(h, data, at)
		return err
	}
	var err error
	if a.crashes.mustRunAlone(at) { // a machine has died on this entry's tick
		err = a.executeAlone(at, execute)
	} else {
		err = execute(false)
	}
	if err != nil {
		return err
	}
	a.at = at
	a.publish()
	a.answerControl(h, refusal)
	return nil
}

// newTickTime is later than the group's time even while the leader's clock is behind, because a tick's random numbers follow from it.
func newTickTime(before int64, h *codec.Header) int64 { return max(before+1, h.Time) }

// answerControl answers a control entry that this replica proposed, unless the entry was
// answered before.
func (a *applier) answerControl(h *codec.Header, refusal error) {
	if h.Origin == a.origin {
		a.pending.Complete(h.Ref, service.Receipt{Token: service.Token{History: a.history, Number: a.st.number}, Value: a.controlValue}, refusal)
	}
}

// executeControl executes one control entry. The result "refusal" is the answer to its
// proposer, the same on every replica. The result "err" means that the machine must be
// reloaded.
func (a *applier) executeControl(h *codec.Header, data []byte, at engine.Position) (refusal, err error) {
	d := codec.Decoder{Rest: data}
	kind := codec.Control(d.Byte())
	a.divergence.voidCheckAt(kind, h)
	switch kind {
	case codec.ControlOpenSession, codec.ControlCloseSession, codec.ControlGiveUp:
		return a.sessionControl(kind, &d, at)
	case codec.ControlSessions:
		return a.changeSessions(&d, at)
	case codec.ControlTick:
		return nil, a.executeTick(&d, at)
	case codec.ControlRestore, codec.ControlRestoreEmpty, codec.ControlRestoreTried, codec.ControlRevert:
		r := d.Restore(kind)
		if d.Bad {
			return nil, unknownEntry(at, errUnknownControl)
		}
		if refusal = a.checkRestore(r); refusal == nil && a.skipTick {
			refusal, err = a.skipRestore(at)
		}
		if refusal != nil || err != nil {
			return refusal, err
		}
		return nil, a.restore(r, h.Time, at)
	case codec.ControlUpgrade:
		return a.upgrade(h, &d, at)
	case codec.ControlUpgradeOutcome:
		return nil, nil // awaitOutcome has already read this entry and acted on it
	case codec.ControlCompare:
		return nil, a.divergence.compare(&d, at)
	case codec.ControlCheckStates:
		return nil, a.divergence.openCheck(h, &d, at)
	case codec.ControlStateResults:
		return nil, a.divergence.judgeStates(h, &d, at)
	case codec.ControlQuarantine, codec.ControlReadmit:
		a.divergence.changeQuarantine(kind, engine.NodeID(d.Rest), h, at)
		return nil, nil
	case codec.ControlRaiseLevel:
		return nil, a.raiseLevel(&d, at)
	case codec.ControlQuota:
		return nil, a.changeQuota(&d, at)
	case codec.ControlLimits:
		return nil, a.changeLimits(&d, at)
	case codec.ControlSeed:
		return nil, a.setFirstSeed(&d, at)
	case codec.ControlConsumer:
		return a.changeConsumer(&d, at)
	case codec.ControlExpireResults:
		dropResults(&a.execution, a.st.time-int64(sessions.ResultLifetime), at)
		return nil, nil
	case codec.ControlPurge:
		return nil, beginPurge(a, &d, at)
	case codec.ControlRecovered:
		return nil, a.recovered(&d, h.Time, at)
	case codec.ControlDecision:
		s := poison.ReadDecision(&d)
		if d.Bad {
			return nil, unknownEntry(at, errUnknownControl)
		}
		if refusal, err = a.crashes.guard.Check(s, at, a.st.skippedAt, a.st.switchedAt); err != nil {
			err = a.undoCommand(s, at, err)
		}
		return refusal, err
	case codec.ControlHandoverNote: // poison.Decider has read it, if a command before it has thrown
		a.departure.notedAt.Store(uint64(at))
		return nil, nil
	}
	return nil, unknownEntry(at, errUnknownControl)
}

// allRead reports whether all replicas can read the formats of a level. The cluster's level counts too,
// because a new leader may not have executed its log yet.
func (s *shared) allRead(l int) bool {
	return int(s.level.Load()) >= l || s.cfg.ClusterLevel != nil && s.cfg.ClusterLevel() >= l
}

// nextLevel returns the codec.ControlRaiseLevel that raises the group to the cluster's feature level, or
// nil if the group has that level.
func (s *shared) nextLevel() []byte {
	if s.cfg.ClusterLevel == nil {
		return nil
	}
	to := s.cfg.ClusterLevel()
	if to <= int(s.level.Load()) {
		return nil
	}
	body := binary.AppendUvarint([]byte{byte(codec.ControlRaiseLevel)}, uint64(to))
	if to >= level.NumbersJump {
		body = binary.AppendUvarint(body, uint64(s.cfg.Identity.Incarnation))
	}
	return body
}

// raiseLevel changes the group's feature level. If this node's release cannot work at the
// new level, the machine stops at this entry until the node is upgraded.
func (a *applier) raiseLevel(d *codec.Decoder, at engine.Position) error {
	to := int(min(d.Uvarint(), math.MaxInt32))
	if err := level.Check("the group", to); err != nil {
		return unknownEntry(at, err)
	}
	if a.st.level < level.NumbersJump && to >= level.NumbersJump {
		// A group that was recovered at an earlier level has counted on since: no jump is due.
		incarnation := d.Uvarint()
		if d.Bad {
			return unknownEntry(at, errUnknownControl)
		}
		a.setIncarnation(uint32(incarnation))
	}
	a.setLevel(max(a.st.level, to))
	return nil
}

func (a *applier) setLevel(l int) {
	a.st.level = l
	a.level.Store(int32(l))
}

// executeTick executes a codec.ControlTick.
func (a *applier) executeTick(d *codec.Decoder, at engine.Position) error {
	late := d.Tick()
	if d.Bad {
		return unknownEntry(at, errUnknownControl)
	}
	if !a.opened.Capabilities.Ticks {
		return a.syncTickEvents(at) // the former or the next build may have timers
	}
	defer a.pause(service.PauseTimers)()
	return a.callTick(at, late)
}

// callTick tells the machine that time has passed, and gives it the notices. A durable machine that
// has stored the tick is not told again.
func (a *applier) callTick(at engine.Position, late int, notices ...fsm.Notice) error {
	switch {
	case a.skipTick:
		a.log.Warn("tick skipped", "before", a.st.number+1)
		return nil
	case at <= a.machineStoredTo:
		a.missOutputs(at)
		return a.syncTickEvents(at)
	}
	seed, err := a.seed()
	if err != nil {
		return err
	}
	fb := fsm.Batch{Time: a.st.time, Notices: notices, Host: a.hostFor(at), Late: lateFor(a.opened.Capabilities, a.st.level, late), Seed: seed}
	began := time.Now()
	due, err := a.applyTick(fb, service.EventPosition{Number: a.st.number, Tick: at})
	if err != nil {
		a.crashes.noteDeath(at, err, notices...)
		return lostIn("tick", err)
	}
	a.machineTimers.pace.observe(fb.Late.Fire, time.Since(began), isOverdue(due, fb.Time))
	a.noteDue(due, fb.Time)
	a.noteNoticeFailure(fb.Time)
	return a.syncTickEvents(at)
}
