package server

import (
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
	value, err := s.readBody(w, r)
	if err != nil {
		return err
	}
	o, rec, err := s.keyCommand(r, encode(r.key, value))
	switch {
	case rec.Later():
		setReceipt(w.Header(), rec)
		return s.answerLater(w, r, rec.Token, wait, s.writeGrant)
	case kv.NeedsSession(rec.Err):
		return engine.ErrUnsupported.Because("?hold needs feature level 4 (see 'diarchy upgrade status'), and the key-value machine of this release")
	case o.Conflict():
		return &engine.Error{Code: pb.CodeConflict, Index: o.Revision, Message: "the lock is held, with token " + strconv.FormatUint(o.Revision, 10)}
	case err != nil:
		return err
	}
	return s.answerWritten(w, rec, writeResult{Index: rec.Token.Number, Revision: o.Revision})
}

// writeGrant is writeCall for a request that has waited for a lock. The number of its call is the token.
func (s *Server) writeGrant(w http.ResponseWriter, r *request, c service.Calls, ends []service.CallEnd) error {
	if len(ends) == 0 || ends[0].How != service.Answered {
		return writeCall(w, r, c, ends)
	}
	return s.answerWritten(w, service.Receipt{Token: ends[0].Token}, writeResult{Index: ends[0].Token.Number, Revision: c.Numbers[0]})
}
