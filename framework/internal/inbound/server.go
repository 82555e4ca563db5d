package inbound

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/builds"
	"github.com/diarchy/diarchy/framework/internal/failover"
	"github.com/diarchy/diarchy/framework/internal/followers"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/lineage"
	"github.com/diarchy/diarchy/framework/internal/links"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/placer"
	"github.com/diarchy/diarchy/framework/internal/purge"
	"github.com/diarchy/diarchy/framework/internal/registration"
	"github.com/diarchy/diarchy/framework/internal/rollcall"
	"github.com/diarchy/diarchy/framework/internal/rollout"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/survey"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
	grpcpeer "google.golang.org/grpc/peer"
)

// Config is what a Server needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	Name string
	Tick time.Duration

	Identity     *identity.Identity
	Views        *view.Latest
	Gossip       *gossip.Listener
	Others       *peercalls.Nodes
	RollCall     *rollcall.Caller
	Lineage      *lineage.Keeper
	Links        *links.Monitor
	Replicas     *supervisor.Supervisor
	Survey       *survey.Surveyor
	Router       *router.Router
	Registration *registration.Registrar
	Builds       *builds.Registry
	Rollout      *rollout.Coordinator
	Purger       *purge.Purger
	Failover     *failover.Participant
	Followers    *followers.Tracker

	Downtime *placer.Downtime

	Running context.Context // ends when the node begins to close
	Serving context.Context // ends when every replica is closed; until then, accepted requests get their responses
}

// Server implements peerpb.PeerServer.
type Server struct {
	peerpb.UnimplementedPeerServer
	cfg Config
}

// New returns a Server.
func New(c Config) *Server { return &Server{cfg: c} }

// group finds this node's running replica of a group.
func (s *Server) group(id []byte) (*replica.Group, error) {
	u, err := peercalls.GroupID(id)
	if err != nil {
		return nil, err
	}
	r := s.cfg.Replicas.Get(u)
	if r == nil {
		return nil, engine.ErrNoSuchGroup.Because("node %q has no replica of group %s", s.cfg.Name, u)
	}
	return r.Running()
}

// with runs a call on this node's replica of a group, and encodes its error for the caller.
func (s *Server) with(group []byte, call func(*replica.Group) error) error {
	g, err := s.group(group)
	if err == nil {
		err = call(g)
	}
	return peer.WireStatus(err)
}

// replyWith is Server.with for a call that has a reply. gRPC ignores the reply if there is an error.
func replyWith[R any](s *Server, group []byte, call func(*replica.Group) (R, error)) (reply R, err error) {
	g, err := s.group(group)
	if err == nil {
		reply, err = call(g)
	}
	return reply, peer.WireStatus(err)
}

// reportReply encodes the report of an operation, unless that has failed.
func reportReply(report any, err error) (*peerpb.ReportReply, error) {
	if err != nil {
		return nil, err
	}
	b, err := json.Marshal(report)
	return &peerpb.ReportReply{Report: b}, err
}

// callerOf returns the node that made the call.
func callerOf(ctx context.Context) (engine.NodeID, error) {
	p, ok := grpcpeer.FromContext(ctx)
	if !ok {
		return "", errors.New("the call has no peer information")
	}
	who, ok := p.AuthInfo.(peer.Identity)
	if !ok {
		return "", errors.New("the caller has not identified itself")
	}
	return who.From, nil
}
