package member

import (
	"sync/atomic"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// gossip gives the node access to the gossip pool. The pool is created after the node,
// because the pool needs the id of the node's cluster. Until then the methods report no
// other nodes.
type gossip struct {
	pool    atomic.Pointer[discovery.Pool]
	started chan struct{}
}

func newGossip() *gossip { return &gossip{started: make(chan struct{})} }

func (g *gossip) set(p *discovery.Pool) {
	g.pool.Store(p)
	close(g.started)
}

func (g *gossip) get() *discovery.Pool { return g.pool.Load() }

// resolve returns a node's address; it is the engine.Resolver.
func (g *gossip) resolve(id engine.NodeID) (string, bool) {
	if p := g.get(); p != nil {
		return p.PeerAddr(id)
	}
	return "", false
}

// members is the function for framework.NodeConfig.Members.
func (g *gossip) members() []service.NodeInfo {
	p := g.get()
	if p == nil {
		return nil
	}
	var out []service.NodeInfo
	for _, m := range p.Members() {
		out = append(out, service.NodeInfo{
			ID: m.ID, Name: m.Name, Status: m.Status.String(), PeerAddr: m.PeerAddr, ClientAddr: m.ClientAddr,
			GossipAddr: m.GossipAddr, Version: m.Version, Self: m.Self, Cluster: m.Cluster, Level: m.Level,
		})
	}
	return out
}

// strangers is the function for framework.NodeConfig.Strangers.
func (g *gossip) strangers() (ids []engine.NodeID) {
	if p := g.get(); p != nil {
		for _, m := range p.Strangers() {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// missing is the function for framework.NodeConfig.Missing.
func (g *gossip) missing() []engine.NodeID {
	if p := g.get(); p != nil {
		return p.Missing()
	}
	return nil
}

// awaitsSources is the function for framework.NodeConfig.AwaitsSources.
func (g *gossip) awaitsSources() bool {
	p := g.get()
	return p != nil && p.AwaitsSources()
}

// nameProblems is the function for framework.NodeConfig.NameProblems.
func (g *gossip) nameProblems() (texts []string) {
	if p := g.get(); p != nil {
		for _, problem := range p.NameProblems() {
			texts = append(texts, problem.Setting+": "+problem.String())
		}
	}
	return texts
}

// secondCluster is the function for framework.NodeConfig.SecondCluster.
func (g *gossip) secondCluster() []string {
	if p := g.get(); p != nil {
		return p.SecondCluster()
	}
	return nil
}

// changed is the function for framework.NodeConfig.MembersChanged.
func (g *gossip) changed() <-chan struct{} {
	if p := g.get(); p != nil {
		return p.Changed()
	}
	return g.started
}

// nameOf is the function for streamnet.Config.NameOf.
func (g *gossip) nameOf(id engine.NodeID) (string, bool) {
	if p := g.get(); p != nil {
		for _, m := range append(p.Members(), p.Strangers()...) {
			if m.ID == id {
				return m.Name, true
			}
		}
	}
	return "", false
}
