package replica

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
	"github.com/diarchy/diarchy/internal/node/replica/internal/timeline"
)

// This file opens and ends sessions, and tells the machine of their ends.

// The flags of a codec.ControlOpenSession.
const (
	openOrdered  = 1
	openExtended = 2 // only from level.Callers on
)

// callerNameBytesMax keeps a codec.ControlOpenSession within service.ControlBytesMax.
const callerNameBytesMax = 512

// OpenSession registers a session. It may be repeated with the same id.
func (g *Group) OpenSession(ctx context.Context, id service.SessionID, o service.SessionOptions) error {
	switch {
	case id == service.SessionID{}:
		return engine.ErrInvalid.Because("a session needs an id of 128 random bits")
	case o.Timeout != 0 && (o.Timeout < service.SessionTimeoutMin || o.Timeout > service.SessionTimeoutMax):
		return engine.ErrInvalid.Because("a session's timeout must be between %s and %s, not %s", service.SessionTimeoutMin, service.SessionTimeoutMax, o.Timeout)
	case len(o.Name) > callerNameBytesMax:
		return engine.ErrInvalid.Because("a caller's name has up to %d bytes, not %d", callerNameBytesMax, len(o.Name))
	case o.Timeout != 0 && !g.a.allRead(level.Callers):
		return needsCallers("a session with a timeout")
	}
	if err := g.proposer.checkRenumbered(); err != nil {
		return err
	}
	// A new or quiet group follows the cluster's level late, and the session would have no owner and no number.
	if g.a.level.Load() < level.Callers && g.a.allRead(level.SessionOwners) {
		if err := g.proposer.followLevel(ctx); err != nil {
			return err
		}
	}
	body := append([]byte{byte(codec.ControlOpenSession)}, id[:]...)
	if flags := codec.BoolByte(o.Ordered) * openOrdered; o.Timeout == 0 && o.Name == "" || !g.a.allRead(level.Callers) {
		body = codec.AppendOwner(append(body, flags), o.Owner)
	} else {
		body = binary.LittleEndian.AppendUint64(append(body, flags|openExtended), uint64(o.Owner))
		body = codec.AppendBytes(binary.AppendUvarint(body, uint64(o.Timeout)), []byte(o.Name))
	}
	return g.proposer.changeSession(ctx, body)
}

// CloseSessionAs removes a session, unless it belongs to another owner. The owner 0 may remove any.
func (g *Group) CloseSessionAs(ctx context.Context, id service.SessionID, owner service.Owner) error {
	return g.proposer.changeSession(ctx, encodeClose(id, owner))
}

func encodeClose(id service.SessionID, owner service.Owner) []byte {
	return codec.AppendOwner(append([]byte{byte(codec.ControlCloseSession)}, id[:]...), owner)
}

func needsCallers(what string) error {
	return engine.ErrUnsupported.Because("%s needs feature level %d, which the cluster has not reached: see 'diarchy upgrade status'", what, level.Callers)
}

// A sessionChange is a control entry that names a session.
type sessionChange struct {
	kind codec.Control
	id   service.SessionID
	call uint64
	service.SessionOptions
}

func (a *applier) readSessionChange(kind codec.Control, d *codec.Decoder) sessionChange {
	c := sessionChange{kind: kind}
	copy(c.id[:], d.Take(len(c.id)))
	var flags byte
	switch kind {
	case codec.ControlOpenSession:
		flags = d.Byte()
	case codec.ControlGiveUp:
		c.call = d.Uvarint()
	}
	c.Ordered, c.Owner = flags&openOrdered != 0, a.controlOwner(d)
	if flags&openExtended != 0 && a.st.level >= level.Callers {
		c.Timeout, c.Name = time.Duration(d.Uvarint()), string(d.Bytes())
	}
	return c
}

// sessionControl executes a sessionChange. Its results are those of executeControl.
func (a *applier) sessionControl(kind codec.Control, d *codec.Decoder, at engine.Position) (refusal, err error) {
	c := a.readSessionChange(kind, d)
	switch {
	case d.Bad:
		return nil, unknownEntry(at, errUnknownControl)
	case kind == codec.ControlGiveUp:
		return a.giveUp(c.id, c.Owner, c.call, at)
	}
	notices, refusal := a.openOrClose(nil, &c, at)
	return refusal, a.tell(at, notices...)
}

// openOrClose appends a notice if a session leaves the table, and the machine has heard of it.
func (a *applier) openOrClose(notices []fsm.Notice, c *sessionChange, at engine.Position) (_ []fsm.Notice, refusal error) {
	var ended *sessions.Session
	if c.kind == codec.ControlCloseSession {
		ended, refusal = a.st.sessions.Close(c.id, c.Owner)
	} else {
		ended, refusal = a.st.sessions.Open(c.id, c.SessionOptions)
		if refusal == nil && c.Timeout != 0 {
			a.retainSession(a.st.sessions.Find(c.id), at)
		}
	}
	if ended == nil {
		return notices, refusal
	}
	a.releaseSession(ended.ID, at)
	if ended.Caller != 0 {
		notices = append(notices, fsm.Notice{Kind: fsm.CallerEnded, Caller: ended.Caller})
	}
	return notices, refusal
}

func (a *applier) giveUp(id service.SessionID, sender service.Owner, call uint64, at engine.Position) (refusal, err error) {
	switch s := a.st.sessions.Find(id); {
	case s == nil || s.Caller == 0:
		return nil, nil
	case !sessions.Allows(s.Owner(), sender):
		return sessions.ErrNotYours, nil
	default:
		// The machine hears first, so that it can still answer.
		if err = a.tell(at, fsm.Notice{Kind: fsm.CallGivenUp, Caller: s.Caller, Call: call}); err == nil && a.lacksOutputs(at) {
			a.calls.GiveUp(id, call, a.endNow(service.GivenUp))
		}
		return nil, err
	}
}

// endAllSessions is called when the table has been emptied.
func (a *applier) endAllSessions(at engine.Position) error {
	a.releaseAllSessions(at)
	if a.st.level < level.Callers {
		return nil
	}
	return a.tell(at, fsm.Notice{Kind: fsm.AllCallersEnded})
}

// tell gives the machine notices, in one tick. That tick has no number, so its time must be new:
// only then can a machine put its effects in order with those of other ticks.
func (a *applier) tell(at engine.Position, notices ...fsm.Notice) error {
	if len(notices) == 0 || !a.opened.Capabilities.Callers {
		return nil
	}
	a.st.time += noticeStep(a.st.level)
	return a.callTick(at, 0, notices...)
}

// noticeStep is how far a tick with notices moves the time of a group at a feature level.
func noticeStep(groupLevel int) int64 {
	if groupLevel < level.NewTickTimes {
		return 1
	}
	return timeline.NoticeStep
}

// controlOwner reads the owner at the end of a control entry for a session. Earlier
// releases ignore these bytes, so below the level this one does too.
func (a *applier) controlOwner(d *codec.Decoder) service.Owner {
	if a.st.level < level.SessionOwners || len(d.Rest) == 0 {
		return 0
	}
	return service.Owner(d.Uint64())
}
