package server

import (
	"context"
	"errors"
	"net/http"
	"strings"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/page"
)

// The status page serves the routes "/", "/events" and keysPath, and its assets.

func (s *Server) newPage() *page.Page {
	return page.New(page.Config{
		Source: s.svc, NumbersOf: s.numbers, Keys: true, Name: s.svc.Self().Name, Version: s.cfg.Version,
		TermText: s.cfg.TermText, Explain: s.cfg.Explain, Missing: s.missing, Logger: s.cfg.Logger,
		ShowsCluster: s.pageShows(need{reader, clusterData}), ShowsOutput: s.pageShows(outputNeeds), ShowsHistory: s.pageShows(historyNeeds),
	})
}

// numbers returns how many commands this node's replicas of the groups have executed.
func (s *Server) numbers(_ context.Context, groups []string) map[string]uint64 {
	out := map[string]uint64{}
	for _, name := range groups {
		if st, err := s.svc.LocalStatus(name); err == nil {
			out[name] = st.Number
		}
	}
	return out
}

const keysPath = "/groups/{group}/kv"

// getKeysPage reads through keyQuery, so the access rules are those of the API.
func (s *Server) getKeysPage(w http.ResponseWriter, r *request) error {
	return s.page.Keys(w, r.Request, r.group, func(query []byte) ([]byte, error) {
		a, err := s.keyQuery(r, query)
		return a.Value, err
	}, func(err error) int { return pb.RowOf(string(engine.AsError(err).Code)).HTTP })
}

func (s *Server) getPage(w http.ResponseWriter, r *request) error {
	return pageError(s.page.Whole(w, r.Request))
}

func (s *Server) getEvents(w http.ResponseWriter, r *request) error {
	return pageError(s.page.Events(w, r.Request))
}

func pageError(err error) error {
	switch {
	case errors.Is(err, page.ErrClosed):
		return errStopping
	case errors.Is(err, page.ErrCrowded):
		return engine.ErrBusy.Because("%s", err)
	}
	return err
}

func asset(f func(http.ResponseWriter, *http.Request) error) func(http.ResponseWriter, *request) error {
	return func(w http.ResponseWriter, r *request) error { return f(w, r.Request) }
}

// refusePage answers a request for a page that has failed. It returns false if the sender is no browser, and expects JSON.
func refusePage(w http.ResponseWriter, r *http.Request, err error) bool {
	switch e := engine.AsError(err); {
	case e.Code == pb.CodeUnauthenticated:
		askForToken(w)
	case strings.Contains(r.Header.Get("Accept"), "text/html"):
		_ = page.Refuse(w, r, pb.RowOf(string(e.Code)).HTTP, e.Message) // fails only if the browser has gone
	default:
		return false
	}
	return true
}

// askForToken makes the browser ask its user for a token.
func askForToken(w http.ResponseWriter) {
	h := w.Header()
	page.Guard(h)
	h.Set("WWW-Authenticate", `Basic realm="Diarchy: leave the user name as you like, and enter a token as password", charset="UTF-8"`)
	h.Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(pb.RowOf(pb.CodeUnauthenticated).HTTP)
	_, _ = w.Write([]byte("This page requires a token. Reload it, enter any user name, and enter the token as the password.\n"))
}
