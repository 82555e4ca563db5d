package server

import (
	"context"
	"net/http"

	"github.com/diarchy/diarchy/framework/service"
)

// playPath needs the right to administer the cluster, because an export may name any machine of the node.
const playPath = "/v1/groups/{group}/play"

func (s *Server) postPlay(w http.ResponseWriter, r *request) (err error) {
	var until service.Until
	if r.query.Has("until") {
		if until, err = service.ParseUntil(r.query.Get("until")); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(s.stopping, cancel)()
	return s.svc.Play(ctx, r.group, r.Body, until, &backupWriter{w: w, name: r.group})
}
