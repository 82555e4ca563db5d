package watch

import (
	"context"
	"net/http"
	"regexp"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/page"
)

var keysPath = regexp.MustCompile(`^/groups/([^/]+)/kv$`)

// keysWithin is how long the page of keys waits for a group, which may have no quorum.
const keysWithin = 10 * time.Second

// keys serves the page of a group's keys.
func (s *site) keys(w http.ResponseWriter, r *http.Request, group string) error {
	ctx, cancel := context.WithTimeout(r.Context(), keysWithin)
	defer cancel()
	return s.page.Keys(w, r, group, func(query []byte) ([]byte, error) {
		g, err := s.storeOf(ctx, group)
		if err != nil {
			return nil, err
		}
		a, err := g.Query(ctx, query, client.ReadOptions{})
		return a.Value, err
	}, func(err error) int { return pb.RowOf(string(engine.AsError(err).Code)).HTTP })
}

// writeKey serves the forms of that page.
func (s *site) writeKey(w http.ResponseWriter, r *http.Request, group string) {
	r.Body = http.MaxBytesReader(w, r.Body, commandBytesMax)
	if !s.admits(w, r, r.PostFormValue("token")) {
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), keysWithin)
	defer cancel()
	command, next, err := page.KeyCommand(r)
	var g *client.Group
	if err == nil {
		g, err = s.storeOf(ctx, group)
	}
	if err == nil {
		_, err = g.Propose(ctx, command)
	}
	conclude(w, next, err)
}

func (s *site) storeOf(ctx context.Context, group string) (*client.Group, error) {
	if err := s.source.requireKV(ctx, group); err != nil {
		return nil, err
	}
	return s.lab.Group(group)
}
