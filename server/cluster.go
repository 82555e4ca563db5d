package server

import (
	"fmt"
	"net/http"
	"strings"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
)

// clusterID returns the id of this node's cluster, or pb.NoCluster. A node never changes its cluster.
func (s *Server) clusterID() string {
	if id := s.cluster.Load(); id != nil {
		return *id
	}
	id := s.svc.Self().Cluster.String()
	if id != pb.NoCluster {
		s.cluster.Store(&id)
	}
	return id
}

// checkCluster refuses a request that is meant for another cluster. It comes before the check of the
// token, whose failure would keep the client from trying another node. So its error does not tell
// this cluster's id.
func (s *Server) checkCluster(r *http.Request) error {
	want := r.Header.Get(pb.ClusterHeader)
	if want == "" || want != pb.NoCluster && strings.EqualFold(want, s.clusterID()) {
		return s.checkIncarnation(r)
	}
	return &engine.Error{Code: pb.CodeOtherCluster,
		Message: "the node at " + quote(r.Host) + " does not belong to cluster " + quote(want) + ": " +
			"it has lost its data, or its address was reassigned or is wrong in a node's client.advertise; if you have replaced the cluster on purpose, restart this client"}
}

// incarnation returns this node's value of pb.IncarnationHeader. Call it after an answer is made, because a failover
// may come while a request waits.
func (s *Server) incarnation() string {
	n := s.svc.Incarnation()
	if n == 0 {
		return ""
	}
	return fmt.Sprintf("%s/%08x", s.clusterID(), n)
}

// checkIncarnation refuses a client that knows of a failover which this node has missed.
func (s *Server) checkIncarnation(r *http.Request) error {
	seen := r.Header.Get(pb.IncarnationHeader)
	if seen == "" || !strings.HasPrefix(seen, s.clusterID()) || seen <= s.incarnation() {
		return nil
	}
	return &engine.Error{Code: pb.CodeSuperseded,
		Message: "this client has seen a failover or recovery that the node at " + quote(r.Host) + " has not, so writes there could be lost: " +
			"use the new site; if you have kept the old site on purpose, stop the other one and restart this client"}
}
