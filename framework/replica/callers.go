package replica

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/sessions"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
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
	_, err := g.proposer.control(ctx, body)
	return err
}

// CloseSessionAs removes a session, unless it belongs to another owner. The owner 0 may remove any.
func (g *Group) CloseSessionAs(ctx context.Context, id service.SessionID, owner service.Owner) error {
	_, err := g.proposer.control(ctx, encodeClose(id, owner))
	return err
}

func encodeClose(id service.SessionID, owner service.Owner) []byte {
	return codec.AppendOwner(append([]byte{byte(codec.ControlCloseSession)}, id[:]...), owner)
}

func needsCallers(what string) error {
	return engine.ErrUnsupported.Because("%s needs feature level %d, which the cluster has not reached: see 'diarchy upgrade status'", what, level.Callers)
}

// sessionControl executes a control entry that names a session. Its results are those of executeControl.
func (a *applier) sessionControl(kind codec.Control, d *codec.Decoder, at engine.Position) (refusal, err error) {
	var id service.SessionID
	copy(id[:], d.Take(len(id)))
	var flags byte
	var call uint64
	switch kind {
	case codec.ControlOpenSession:
		flags = d.Byte()
	case codec.ControlGiveUp:
		call = d.Uvarint()
	}
	o := service.SessionOptions{Ordered: flags&openOrdered != 0, Owner: a.controlOwner(d)}
	if flags&openExtended != 0 && a.st.level >= level.Callers {
		o.Timeout, o.Name = time.Duration(d.Uvarint()), string(d.Bytes())
	}
	if d.Bad {
		return nil, unknownEntry(at, errUnknownControl)
	}
	var ended *sessions.Session
	switch kind {
	case codec.ControlOpenSession:
		if ended, refusal = a.st.sessions.Open(id, o); refusal == nil && o.Timeout != 0 {
			a.retainSession(a.st.sessions.Find(id), at)
		}
	case codec.ControlCloseSession:
		ended, refusal = a.st.sessions.Close(id, o.Owner)
	default:
		return a.giveUp(id, o.Owner, call, at)
	}
	if ended != nil {
		err = a.endSession(ended, at)
	}
	return refusal, err
}

func (a *applier) giveUp(id service.SessionID, sender service.Owner, call uint64, at engine.Position) (refusal, err error) {
	switch s := a.st.sessions.Find(id); {
	case s == nil || s.Caller == 0:
		return nil, nil
	case !sessions.Allows(s.Owner(), sender):
		return sessions.ErrNotYours, nil
	default:
		// The machine hears first, so that it can still answer.
		if err = a.tell(fsm.Notice{Kind: fsm.CallGivenUp, Caller: s.Caller, Call: call}, at); err == nil && a.lacksOutputs(at) {
			a.calls.GiveUp(id, call, a.endNow(service.GivenUp))
		}
		return nil, err
	}
}

// endSession is called for a session that has left the table.
func (a *applier) endSession(s *sessions.Session, at engine.Position) error {
	a.releaseSession(s.ID, at)
	if s.Caller == 0 {
		return nil // the machine has never heard of it
	}
	return a.tell(fsm.Notice{Kind: fsm.CallerEnded, Caller: s.Caller}, at)
}

// endAllSessions is called when the table has been emptied.
func (a *applier) endAllSessions(at engine.Position) error {
	a.releaseAllSessions(at)
	if a.st.level < level.Callers {
		return nil
	}
	return a.tell(fsm.Notice{Kind: fsm.AllCallersEnded}, at)
}

// tell gives the machine a notice, in a tick. That tick has no number, so its time must be new:
// only then can a machine put its effects in order with those of other ticks.
func (a *applier) tell(n fsm.Notice, at engine.Position) error {
	if !a.opened.Capabilities.Callers {
		return nil
	}
	a.st.time++
	return a.callTick(at, 0, n)
}

// controlOwner reads the owner at the end of a control entry for a session. Earlier
// releases ignore these bytes, so below the level this one does too.
func (a *applier) controlOwner(d *codec.Decoder) service.Owner {
	if a.st.level < level.SessionOwners || len(d.Rest) == 0 {
		return 0
	}
	return service.Owner(d.Uint64())
}
