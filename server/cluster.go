package server

import (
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
		return nil
	}
	return &engine.Error{Code: pb.CodeOtherCluster,
		Message: "the node at " + quote(r.Host) + " does not belong to cluster " + quote(want) + ": use another node, and check client.advertise of the node that was meant"}
}
