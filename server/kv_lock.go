package server

import (
	"context"
	"errors"
	"net/http"
	"strconv"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
)

// holdCommands are the values of ?hold, which ties a key to the request's session.
var holdCommands = map[string]func(key string, value []byte) []byte{"session": kv.PutInSession, "lock": kv.Lock, "try-lock": kv.TryLock}

// holdKey serves the PUT of a key with ?hold.
func (s *Server) holdKey(w http.ResponseWriter, r *request) error {
	encode := holdCommands[r.query.Get("hold")]
	wait, err := r.duration("wait")
	switch {
	case err != nil:
		return err
	case encode == nil:
		return engine.ErrInvalid.Because("?hold=%s: expected session, lock or try-lock", quote(r.query.Get("hold")))
	case r.query.Has("cas") || r.query.Has("ttl"):
		return engine.ErrInvalid.Because("?hold takes neither ?cas nor ?ttl: the key lives as long as the session")
	case r.Header.Get(headerSession) == "":
		return engine.ErrInvalid.Because("?hold needs the headers %s and %s: first open a session with ?ttl", headerSession, headerSeq)
	}
	if err := s.refuseKey(r.Context(), r.Header, "?hold"); err != nil {
		return err
	}
	session, err := sessionOf(r.Header)
	if err != nil {
		return err
	}
	value, err := s.readBody(w, r)
	if err != nil {
		return err
	}
	// A session without a timeout would be evicted under a live holder, and would outlast a dead one.
	if err := s.confirmSession(r, session.ID); errors.Is(err, engine.ErrSessionExpired) {
		return engine.ErrSessionExpired.Because("?hold needs a session with a timeout, and this one has none, has ended, or is not yours: open a new one with ?ttl")
	} else if err != nil {
		return err
	}
	o, rec, err := s.keyCommand(r, encode(r.key, value))
	switch {
	case rec.Later():
		setReceipt(w.Header(), rec)
		return s.answerLater(w, r, rec.Token, wait, s.writeEnd)
	case kv.NeedsSession(rec.Err):
		return engine.ErrUnsupported.Because("?hold needs feature level 4 (see 'diarchy upgrade status'), and the key-value machine of this release")
	case o.Conflict():
		return &engine.Error{Code: pb.CodeConflict, Index: o.Revision, Message: "the lock is held, with token " + strconv.FormatUint(o.Revision, 10)}
	case err != nil:
		return err
	}
	return answerWritten(w, rec, writeResult{Index: rec.Token.Number, Revision: o.Revision})
}

// confirmSession is a keep-alive: only that proves that a session has a timeout, and has not ended.
func (s *Server) confirmSession(r *request, id service.SessionID) error {
	ctx, cancel, err := s.context(r)
	if err != nil {
		return err
	}
	defer cancel()
	return s.keepAlive(ctx, r.who, r.group, id)
}

// writeEnd is writeCall, except for the grant of a lock. That gets the answer of holdKey, and only while its
// session lasts: a group keeps the ends of calls for longer.
func (s *Server) writeEnd(w http.ResponseWriter, r *request, c service.Calls, ends []service.CallEnd) error {
	if len(ends) == 0 || !isGrant(ends[0]) {
		return writeCall(w, r, c, ends)
	}
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.RequestTimeout)
	defer cancel()
	err := s.requireKV(ctx, r.group)
	if errors.Is(err, engine.ErrInvalid) { // another machine's answer only looks like a grant
		return writeCall(w, r, c, ends)
	} else if err == nil {
		err = s.confirmSession(r, c.Session)
	}
	switch {
	case errors.Is(err, engine.ErrSessionExpired):
		return unanswered(pb.CodeSessionExpired, c, "was granted its lock, but its session has ended since, or has no timeout: open a new one with ?ttl, and ask again")
	case err != nil:
		return stillWaiting(w, r, c, "this node cannot confirm its session ("+r.who.errorFor(r.group, err).Error()+")")
	case r.call != "" && r.Header.Get("Accept") == "application/octet-stream": // a client that decodes the machine's bytes
		return writeCall(w, r, c, ends)
	}
	return answerWritten(w, service.Receipt{Token: ends[0].Token}, writeResult{Index: ends[0].Token.Number, Revision: ends[0].Number})
}

// isGrant reports whether a call has ended as a request for a lock does. The call's number is then the token.
func isGrant(end service.CallEnd) bool {
	if end.How != service.Answered || end.Err != "" {
		return false
	}
	o, err := kv.DecodeOutcome(end.Value)
	return err == nil && o.Op == kv.OpLock && o.OK && o.Revision == end.Number
}
