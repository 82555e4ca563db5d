package server

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"time"
	"unicode/utf8"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

const (
	statePath    = "/v1/groups/{group}/state"
	selectPath   = "/v1/groups/{group}/select"
	activityPath = "/v1/groups/{group}/activity"
	// statePathBytesMax limits a path, since answers are kept under it.
	statePathBytesMax = 32 << 10
)

// outputNeeds is the right to a plugin's output. No backup contains that, and it may quote the plugin's environment.
var outputNeeds = need{admin, groupData}

// historyNeeds is the right to a group's recent commands and events.
var historyNeeds = need{reader, groupHistory}

func (s *Server) state(ctx context.Context, group string, q service.StateQuery) (service.State, error) {
	if len(q.Path) > statePathBytesMax {
		return service.State{}, engine.ErrInvalid.Because("a path has at most %d bytes", statePathBytesMax)
	}
	return s.svc.State(ctx, group, q)
}

func (s *Server) getState(w http.ResponseWriter, r *request) error {
	from, _, badFrom := r.number("from")
	limit, _, badLimit := r.number("limit")
	if err := cmp.Or(badFrom, badLimit); err != nil {
		return err
	}
	q := service.StateQuery{Path: r.query.Get("path"), From: int64(from), Limit: int(min(limit, service.StateLimitMax+1))}
	return s.serveJSON(w, r, func(ctx context.Context) (any, error) { return s.state(ctx, r.group, q) })
}

func (s *Server) selection(ctx context.Context, group string, q service.SelectQuery) (service.Selection, error) {
	if !utf8.ValidString(q.Statement) { // the way to the leader would change it
		return service.Selection{}, engine.ErrInvalid.Because("the statement is not UTF-8")
	}
	found, err := s.svc.Select(ctx, group, q)
	found.Columns, found.Rows = append([]string{}, found.Columns...), append([]json.RawMessage{}, found.Rows...) // never null
	return found, err
}

func (s *Server) getSelect(w http.ResponseWriter, r *request) error {
	limit, _, badLimit := r.number("limit")
	level, badLevel := service.ParseConsistency(r.query.Get("consistency"))
	if err := cmp.Or(badLimit, badLevel); err != nil {
		return err
	}
	q := service.SelectQuery{Statement: r.query.Get("sql"), Limit: int(min(limit, service.SelectLimitMax+1)), Consistency: level}
	return s.serveJSON(w, r, func(ctx context.Context) (any, error) { return s.selection(ctx, r.group, q) })
}

func (s *Server) getActivity(w http.ResponseWriter, r *request) error {
	brief, badBrief := r.flag("brief")
	output, badOutput := r.flag("output")
	after, given, badAfter := r.number("after")
	if err := cmp.Or(badBrief, badOutput, badAfter); err != nil {
		return err
	}
	q := service.ActivityQuery{Brief: brief, Output: output}
	if given {
		q.After = time.Unix(0, int64(after))
	}
	if output {
		if _, err := r.who.check(outputNeeds, r.group); err != nil {
			return err
		}
	}
	return s.serveJSON(w, r, func(ctx context.Context) (any, error) {
		a, err := s.svc.Activity(ctx, r.group, q)
		if _, denied := r.who.check(historyNeeds, r.group); denied != nil {
			a = a.WithoutHistory()
		}
		return a, err
	})
}

// pageShows returns whether a viewer of the page meets a need, also one of an administrator. A browser's rights are capped so that other
// sites cannot make it change something, and they cannot read the page.
func (s *Server) pageShows(n need) func(r *http.Request, group string) bool {
	return func(r *http.Request, group string) bool {
		_, err := sender{caller: s.callers.sender(r).caller, most: admin}.check(n, group)
		return err == nil
	}
}

func (p *rpc) ReadState(ctx context.Context, m *pb.ReadStateRequest) (*pb.ReadStateResponse, error) {
	st, err := p.s.state(ctx, m.Group, service.StateQuery{Path: m.Path, From: m.From, Limit: int(m.Limit)})
	return &pb.ReadStateResponse{
		Number: st.Number, Age: int64(st.Age), Current: st.Current, Json: string(st.Value), WaitingCount: int64(st.Waiting.Count),
		Cuts: each(st.Cuts, func(c service.StateCut) *pb.StateCut {
			return &pb.StateCut{Path: c.Path, From: c.From, Shown: c.Shown, Size: c.Size, AtLeast: c.AtLeast}
		}),
		Waiting: each(st.Waiting.Oldest, func(c service.SeenCommand) *pb.WaitingCall {
			out := &pb.WaitingCall{Number: c.Number, Caller: c.Caller, CallerName: service.ValidText(c.CallerName), Command: c.Command.Data}
			if !c.Time.IsZero() {
				out.Time = c.Time.UnixNano()
			}
			return out
		}),
	}, toConnect(err)
}

func (p *rpc) Select(ctx context.Context, m *pb.SelectRequest) (*pb.SelectResponse, error) {
	level, isKnown := levels[m.Consistency]
	if !isKnown {
		return nil, toConnect(engine.ErrInvalid.Because("unknown consistency %s", m.Consistency))
	}
	found, err := p.s.selection(ctx, m.Group, service.SelectQuery{Statement: m.Statement, Limit: int(m.Limit), Consistency: level})
	return &pb.SelectResponse{
		Number: found.Number, Columns: each(found.Columns, service.ValidText), More: found.More,
		Rows: each(found.Rows, func(row json.RawMessage) string { return service.ValidText(string(row)) }),
	}, toConnect(err)
}
