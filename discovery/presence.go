package discovery

import (
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// presence is this node in the pool at one gossip address. memberlist cannot change its address, so
// a node that moves gets a new presence, with the same sockets and table of members.
type presence struct {
	*memberlist.Memberlist
	addr    netip.AddrPort
	own     map[netip.AddrPort]bool // the addresses at which this node would reach itself
	members *memberTable

	mu       sync.Mutex
	retired  bool      // its events no longer reach members; memberlist's timers outlive its Shutdown
	answered time.Time // when the answer to a probe has last arrived at addr
}

// appear starts memberlist with an address, and makes that the pool's presence.
func (p *Pool) appear(at netip.AddrPort) (err error) {
	pr := &presence{addr: at, own: ownAddrs(p.bound, at), members: p.members, answered: time.Now()}
	mc := p.cfg.memberlistConfig()
	mc.Transport, mc.Logger = lentTransport{p.transport}, p.transport.logger
	mc.BindAddr, mc.BindPort = p.bound.Addr().String(), int(p.bound.Port())
	mc.AdvertiseAddr, mc.AdvertisePort = at.Addr().String(), int(at.Port())
	mc.Delegate, mc.Alive, mc.Merge, mc.Conflict = p.members, p.members, p.members, p.members
	mc.Events, mc.Ping = pr, pr
	if pr.Memberlist, err = memberlist.Create(mc); err != nil {
		return fmt.Errorf("start gossip: %w", err)
	}
	p.list.Store(pr)
	return nil
}

// lentTransport stays open when memberlist shuts down. The pool closes it.
type lentTransport struct{ *transport }

func (lentTransport) Shutdown() error { return nil }

// NotifyJoin, NotifyUpdate and NotifyLeave implement memberlist.EventDelegate.
func (pr *presence) NotifyJoin(n *memberlist.Node)   { pr.pass(pr.members.NotifyJoin, n) }
func (pr *presence) NotifyUpdate(n *memberlist.Node) { pr.pass(pr.members.NotifyUpdate, n) }
func (pr *presence) NotifyLeave(n *memberlist.Node)  { pr.pass(pr.members.NotifyLeave, n) }

func (pr *presence) pass(event func(*memberlist.Node), n *memberlist.Node) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if !pr.retired {
		event(n)
	}
}

func (pr *presence) retire() {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.retired = true
}

// AckPayload and NotifyPingComplete implement memberlist.PingDelegate.
func (*presence) AckPayload() []byte { return nil }

func (pr *presence) NotifyPingComplete(*memberlist.Node, time.Duration, []byte) {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.answered = time.Now()
}

// silence is how long no member has shown that it reaches this address.
func (pr *presence) silence() time.Duration {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	return time.Since(pr.answered)
}
