package server

import (
	"context"
	"net/http"

	"github.com/diarchy/diarchy/framework/service"
)

type groupList struct {
	Groups []service.GroupInfo `json:"groups"`
}

func (s *Server) getGroups(w http.ResponseWriter, r *request) error {
	return s.serveJSON(w, r, func(ctx context.Context) (any, error) {
		groups, err := s.svc.Groups(ctx)
		return groupList{orEmpty(groups)}, err
	})
}

func (s *Server) getGroup(w http.ResponseWriter, r *request) error {
	local, err := r.flag("local")
	if err != nil {
		return err
	}
	return s.serveJSON(w, r, func(ctx context.Context) (any, error) {
		if local {
			st, err := s.svc.LocalStatus(r.group)
			return r.who.replicaFor(r.group, st), err
		}
		st, err := s.svc.GroupStatus(ctx, r.group)
		return r.who.groupFor(r.group, st), err
	})
}

type nodeList struct {
	Nodes []service.NodeInfo `json:"nodes"`
}

func (s *Server) getNodes(w http.ResponseWriter, r *request) error {
	return s.serveJSON(w, r, func(ctx context.Context) (any, error) {
		nodes, err := s.svc.Nodes(ctx)
		return nodeList{orEmpty(nodes)}, err
	})
}

func (s *Server) getChecksum(w http.ResponseWriter, r *request) error {
	return s.serveJSON(w, r, func(ctx context.Context) (any, error) { return s.svc.Checksum(ctx, r.group) })
}

// nodeStatus is the response of /v1/status.
type nodeStatus struct {
	Node     service.NodeInfo                 `json:"node"`
	Version  string                           `json:"version"`
	Replicas map[string]service.ReplicaStatus `json:"replicas"`
	Ready    bool                             `json:"ready"`
	Missing  []string                         `json:"missing"`
}

func (s *Server) getStatus(w http.ResponseWriter, r *request) error {
	writeJSON(w, http.StatusOK, s.status(r.Context()))
	return nil
}

func (s *Server) status(ctx context.Context) nodeStatus {
	names, replicas := s.localReplicas()
	st := nodeStatus{
		Node: s.svc.Self(), Version: s.cfg.Version,
		Replicas: make(map[string]service.ReplicaStatus, len(names)), Missing: orEmpty(s.unready(ctx, service.ForAll)),
	}
	for i, name := range names {
		st.Replicas[name] = replicas[i]
	}
	st.Ready = len(st.Missing) == 0
	return st
}

// orEmpty makes a nil list appear as [] in JSON, not as null.
func orEmpty[T any](l []T) []T {
	if l == nil {
		return []T{}
	}
	return l
}
