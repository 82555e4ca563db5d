package server

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// This file serves sessions with a timeout, and calls: the commands that a machine answers later.

const (
	// usualWait is how long a request waits for a call or a change, unless it says otherwise.
	usualWait = 30 * time.Second
	// callGlance is how long a request that may not wait has to find the calls that have ended.
	callGlance = time.Second
)

// openSession opens a session for the sender.
func (s *Server) openSession(ctx context.Context, who sender, group string, id service.SessionID, ordered bool, timeout time.Duration) error {
	o := service.SessionOptions{Ordered: ordered, Owner: who.owner, Timeout: timeout}
	if !s.callers.open {
		o.Name = who.name
	}
	return s.svc.OpenSession(ctx, group, id, o)
}

func (s *Server) keepAlive(ctx context.Context, who sender, group string, id service.SessionID) error {
	return s.svc.KeepAlive(ctx, group, id, who.owner)
}

// awaitCalls returns the calls that end within the given time. Without room to wait, it still returns those that
// have ended: the requests that fill the room may all be waiting for what this client does with its answer.
func (s *Server) awaitCalls(ctx context.Context, group string, c service.Calls, wait time.Duration) ([]service.CallEnd, error) {
	if len(c.Numbers) == 0 || len(c.Numbers) > service.CallsMax {
		return nil, engine.ErrInvalid.Because("%d calls: expected 1 to %d in one request", len(c.Numbers), service.CallsMax)
	}
	await := func(limit time.Duration) ([]service.CallEnd, error) {
		waiting, cancel := s.waitContext(ctx, limit)
		defer cancel()
		return s.svc.AwaitCalls(waiting, group, c)
	}
	var ends []service.CallEnd
	t := tabOf(ctx)
	c.Client = t.owner
	err := t.park()
	if err == nil {
		ends, err = await(cmp.Or(wait, usualWait))
	}
	if errors.Is(err, engine.ErrBusy) {
		c.NoWait = true
		if ready, failure := await(callGlance); len(ready) > 0 || failure != nil {
			ends, err = ready, failure
		}
	}
	if err = cmp.Or(accessEnded(ctx), err); err != nil {
		return nil, err
	}
	size := 0
	for _, e := range ends {
		size += len(e.Value) + len(e.Err)
	}
	return ends, t.holdLong(ctx, size)
}

func (s *Server) giveUp(ctx context.Context, group string, c service.Calls) (service.CallEnd, error) {
	end, err := s.svc.GiveUp(ctx, group, c)
	if err != nil {
		return end, err
	}
	return end, tabOf(ctx).holdLong(ctx, len(end.Value)+len(end.Err))
}

func (p *rpc) KeepAlive(ctx context.Context, m *pb.KeepAliveRequest) (*pb.KeepAliveResponse, error) {
	id, err := sessionIDFromPB(m.Session)
	if err != nil {
		return nil, toConnect(err)
	}
	who := callInfoFrom(ctx).sender
	return &pb.KeepAliveResponse{}, toConnect(who.errorFor(m.Group, p.s.keepAlive(ctx, who, m.Group, id)))
}

func (p *rpc) AwaitCalls(ctx context.Context, m *pb.AwaitCallsRequest) (*pb.AwaitCallsResponse, error) {
	who := callInfoFrom(ctx).sender
	c, err := callsFromPB(who, m.Session, m.History, m.Numbers...)
	if err != nil {
		return nil, toConnect(err)
	}
	ends, err := p.s.awaitCalls(ctx, m.Group, c, time.Duration(m.TimeoutMs)*time.Millisecond)
	return &pb.AwaitCallsResponse{Ends: each(ends, callEndPB)}, toConnect(who.errorFor(m.Group, err))
}

func (p *rpc) GiveUp(ctx context.Context, m *pb.GiveUpRequest) (*pb.CallEnd, error) {
	who := callInfoFrom(ctx).sender
	c, err := callsFromPB(who, m.Session, m.History, m.Number)
	if err != nil {
		return nil, toConnect(err)
	}
	end, err := p.s.giveUp(ctx, m.Group, c)
	return callEndPB(end), toConnect(who.errorFor(m.Group, err))
}

func callsFromPB(who sender, session, history []byte, numbers ...uint64) (service.Calls, error) {
	id, err := sessionIDFromPB(session)
	if err != nil {
		return service.Calls{}, err
	}
	t, err := positionFromPB(history, 0)
	return service.Calls{Session: id, Owner: who.owner, History: t.History, Numbers: numbers}, err
}

func callEndPB(e service.CallEnd) *pb.CallEnd {
	return &pb.CallEnd{Number: e.Number, How: pb.CallEnding(e.How), Token: tokenPB(e.Token), Value: e.Value, Error: service.ValidText(e.Err)}
}

// answerLater answers a request whose command has become a call.
func (s *Server) answerLater(w http.ResponseWriter, r *request, command service.Token, wait time.Duration,
	write func(http.ResponseWriter, *request, service.Calls, []service.CallEnd) error,
) error {
	session, err := sessionOf(r.Header)
	if err != nil {
		return err
	}
	c := service.Calls{Session: session.ID, Owner: r.who.owner, History: command.History, Numbers: []uint64{command.Number}}
	ends, err := s.awaitCalls(r.Context(), r.group, c, wait)
	if err != nil { // its own code would say that nothing has happened
		return stillWaiting(w, r, c, "this node cannot wait for it ("+r.who.errorFor(r.group, err).Error()+")")
	}
	return write(w, r, c, ends)
}

func (s *Server) getCall(w http.ResponseWriter, r *request) error {
	c, badCall := r.calls()
	wait, badWait := r.duration("wait")
	if err := cmp.Or(badCall, badWait); err != nil {
		return err
	}
	ends, err := s.awaitCalls(r.Context(), r.group, c, wait)
	if err != nil {
		return err
	}
	return s.writeEnd(w, r, c, ends)
}

func (s *Server) deleteCall(w http.ResponseWriter, r *request) error {
	c, err := r.calls()
	if err != nil {
		return err
	}
	ctx, cancel, err := s.context(r)
	if err != nil {
		return err
	}
	defer cancel()
	end, err := s.giveUp(ctx, r.group, c)
	if err != nil {
		return err
	}
	if end.How == service.GivenUp {
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	return s.writeEnd(w, r, c, []service.CallEnd{end})
}

// calls returns the call that a request's path names.
func (r *request) calls() (service.Calls, error) {
	id, err := parseSession(r.session)
	if err != nil {
		return service.Calls{}, err
	}
	number, err := strconv.ParseUint(r.call, 10, 64)
	if err != nil || number == 0 {
		return service.Calls{}, engine.ErrInvalid.Because("call %s: expected the number of its command", quote(r.call))
	}
	seen, err := tokenFrom(r.Header)
	return service.Calls{Session: id, Owner: r.who.owner, History: seen.History, Numbers: []uint64{number}}, err
}

// writeCall answers with the end of one call, as if it were the command's own result.
func writeCall(w http.ResponseWriter, r *request, c service.Calls, ends []service.CallEnd) error {
	if len(ends) == 0 {
		return stillWaiting(w, r, c, "the machine has not answered yet")
	}
	switch end := ends[0]; end.How {
	case service.Answered:
		return writeReceipt(w, r, service.Receipt{Token: end.Token, Value: end.Value, Err: end.Err})
	case service.GivenUp:
		return unanswered(pb.CodeGivenUp, c, "was given up before the machine answered")
	case service.SessionEnded:
		return unanswered(pb.CodeSessionExpired, c, "has ended with its session, before the machine answered")
	}
	return unanswered(pb.CodeResultGone, c, "is none of this session's, or its answer is no longer kept; DELETE "+callPath(r, c)+" makes sure that it no longer waits")
}

func stillWaiting(w http.ResponseWriter, r *request, c service.Calls, why string) error {
	w.Header().Set("Location", callPath(r, c))
	return unanswered(pb.CodeWaiting, c, "waits, and "+why+": GET "+callPath(r, c)+" waits on, and DELETE gives it up")
}

func unanswered(code engine.Code, c service.Calls, what string) error {
	return &engine.Error{Code: code, Happened: engine.Yes, Index: c.Numbers[0], Message: fmt.Sprintf("call %d %s", c.Numbers[0], what)}
}

func callPath(r *request, c service.Calls) string {
	return fmt.Sprintf("/v1/groups/%s/sessions/%s/calls/%d", url.PathEscape(r.group), hex.EncodeToString(c.Session[:]), c.Numbers[0])
}
