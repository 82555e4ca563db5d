package agent

import (
	"context"
	"slices"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/member"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// gossipAdapter adapts the gossip pool to the server's interface.
type gossipAdapter struct {
	member *member.Member
	// leave makes the process stop gracefully.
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

// pluginAdapter adapts the plugin host to the server's interface.
type pluginAdapter struct{ host *plugins.Host }

func (f *pluginAdapter) List(context.Context) ([]*pb.Plugin, error) {
	out := []*pb.Plugin{}
	for _, i := range f.host.List() {
		out = append(out, pluginOf(i))
	}
	return out, nil
}

func (f *pluginAdapter) Info(_ context.Context, name string) (*pb.Plugin, error) {
	for _, i := range f.host.List() {
		if i.Name == name || i.Name+"@"+i.Version == name {
			return pluginOf(i), nil
		}
	}
	return nil, engine.ErrInvalid.Because("this node has no plugin %q; 'diarchy plugin list' shows those it has", name)
}

func pluginOf(i plugins.Info) *pb.Plugin {
	p := &pb.Plugin{
		Name: i.Name, Path: i.Path, Sha256: i.SHA256, Version: i.Version, Problem: i.Problem,
		Protocols: []uint32{fsmpb.ProtocolVersion},
	}
	for _, r := range i.Running {
		process := &pb.PluginProcess{Group: r.Group, Pid: int64(r.PID), State: "starting", Since: r.Started.UnixNano()}
		if r.Machine != nil {
			process.State, process.Interpreter = "running", r.Machine.Process.Interpreter
		}
		p.Processes = append(p.Processes, process)
	}
	return p
}
