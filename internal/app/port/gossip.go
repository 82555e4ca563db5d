package port

import (
	"context"
	"slices"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/member"
)

// gossipAdapter adapts the gossip pool to the server's interface.
type gossipAdapter struct {
	member *member.Member
	// leave makes the process stop gracefully. It is nil in an embedded node.
	leave func()
}

var errNoPool = engine.ErrUnsupported.Because("this node's gossip has not started yet")

// Members lists the nodes that gossip knows, and then the cluster's other nodes. These may
// be down and come back, so an operator who changes keys or certificates must not miss them.
func (g *gossipAdapter) Members(ctx context.Context) ([]*pb.PoolMember, error) {
	members := g.member.Members()
	groups := map[engine.NodeID][]string{}
	if nodes, err := g.member.Node().Nodes(ctx); err == nil {
		for _, n := range nodes {
			groups[n.ID] = n.Groups
			if !slices.ContainsFunc(members, func(m service.NodeInfo) bool { return m.ID == n.ID }) {
				members = append(members, n)
			}
		}
	}
	secrets := g.member.Node().Secrets(ctx)
	out := []*pb.PoolMember{}
	for _, m := range members {
		p := &pb.PoolMember{
			Name: m.Name, Id: string(m.ID), Addr: m.GossipAddr, Status: m.Status, Version: m.Version, Groups: groups[m.ID],
		}
		if s := secrets[m.ID]; s != nil {
			p.GossipKeys, p.Certificate = s.GossipKeys, certificateOf(s.Certificate)
		}
		out = append(out, p)
	}
	return out, nil
}

func certificateOf(c *service.CertificateInfo) *pb.Certificate {
	if c == nil {
		return nil
	}
	return &pb.Certificate{Expires: c.Expires.Unix(), Authority: c.Authority, AuthorityExpires: c.AuthorityExpires.Unix(), Trusted: c.Trusted}
}

func (g *gossipAdapter) Join(ctx context.Context, addrs []string) (int, error) {
	p := g.member.Pool()
	if p == nil {
		return 0, errNoPool
	}
	n, err := p.Join(ctx, addrs)
	if err != nil && engine.AsError(err).Code == engine.CodeInternal {
		err = engine.ErrInvalid.Because("%s", err)
	}
	return n, err
}

func (g *gossipAdapter) Leave(context.Context) error {
	if g.leave == nil {
		return engine.ErrUnsupported.Because("this node is part of another program: stop that program")
	}
	g.leave()
	return nil
}

func (g *gossipAdapter) ForceLeave(ctx context.Context, node string) error {
	p := g.member.Pool()
	if p == nil {
		return errNoPool
	}
	return p.ForceLeave(ctx, node)
}
