package discovery

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Gossip carries IP addresses. So a node that advertises host names keeps resolving them, and announces
// the result. To the others it then looks like a node that was restarted at another address.

// advertisedName is a host name whose address this node announces. Its zero value is no name.
type advertisedName struct {
	host   string
	bound  netip.Addr // where the port listens
	warned bool
}

func nameIn(addr string, bound netip.Addr) advertisedName {
	host, _, _ := splitAddr(addr, 0)
	if _, err := netip.ParseAddr(host); err == nil {
		return advertisedName{}
	}
	return advertisedName{host: host, bound: bound.Unmap()}
}

// followNames keeps the announced addresses equal to those of the advertised names.
func (p *Pool) followNames(ctx context.Context) {
	gossip, peer := nameIn(p.cfg.Advertise, p.bound.Addr()), nameIn(p.cfg.PeerAddr, p.cfg.PeerBound)
	if gossip.host == "" && peer.host == "" {
		return
	}
	failAfter := time.Duration(p.cfg.Timing.SuspicionMult) * p.cfg.Timing.ProbeInterval
	tick := time.NewTicker(failAfter)
	defer tick.Stop()
	peerIP := p.firstPeerIP
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		pr := p.list.Load()
		gossipIP := pr.addr.Addr()
		// The others refuse a second address while the first answers, so the node keeps one that works.
		if pr.silence() > 2*failAfter {
			gossipIP = p.resolveAgain(ctx, &gossip, gossipIP)
		}
		was := peerIP
		if peerIP = p.resolveAgain(ctx, &peer, was); peerIP == was && gossipIP == pr.addr.Addr() {
			continue
		}
		p.log.Info("an advertised name has a new address", "gossip", gossipIP, "peer", cmp.Or(peerIP, gossipIP))
		if err := p.announce(netip.AddrPortFrom(gossipIP, pr.addr.Port()), peerIP); err != nil {
			p.log.Warn("the new address could not be announced yet", "err", err)
			peerIP = was
		}
	}
}

// resolveAgain returns the address to announce for a name. That is the present one while the name still
// has it, or does not resolve.
func (p *Pool) resolveAgain(ctx context.Context, name *advertisedName, present netip.Addr) netip.Addr {
	if name.host == "" {
		return present
	}
	ctx, cancel := context.WithTimeout(ctx, dnsTimeout)
	defer cancel()
	ips, _ := lookup(ctx, p.cfg.Resolver, name.host)
	// An answer may lack a whole family of addresses, because one of its two queries has failed.
	ips = slices.DeleteFunc(ips, func(ip netip.Addr) bool { return ip.IsUnspecified() || ip.Is4() != present.Is4() })
	switch {
	case len(ips) == 0 || slices.Contains(ips, present):
		name.warned = false
	case present != name.bound:
		return ips[0]
	case !name.warned:
		name.warned = true
		p.log.Warn("an advertised name has a new address, but this node listens only at the old one: restart it, or bind it to all addresses",
			"host", name.host, "old", present, "new", ips[0])
	}
	return present
}

// announce publishes new addresses. See setAddrs for peerIP.
func (p *Pool) announce(gossip netip.AddrPort, peerIP netip.Addr) error {
	if !p.leave.TryLock() { // Close holds it while it waits for this goroutine
		return errClosed
	}
	defer p.leave.Unlock()
	if p.left {
		return errClosed
	}
	old := p.list.Load()
	err := p.SetMeta(func(m *Meta) { p.setAddrs(m, gossip.Addr(), peerIP) })
	if err != nil || gossip == old.addr {
		return err
	}
	old.retire()
	p.members.moveTo(gossip)
	if err := p.appear(gossip); err != nil {
		return err
	}
	notify.Poke(p.members.publish) // publishLoop may have given a change to the old presence
	notify.Poke(p.search.again)
	return old.Shutdown()
}

// moveTo changes this node's gossip address. The others count as failed until the new presence has
// met them: it would never report the failure of a member that it has not known.
func (h *memberTable) moveTo(addr netip.AddrPort) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.self.addr = addr
	for _, r := range h.byName {
		if r.status == Alive && r.name != h.self.name {
			h.setStatus(r, Failed)
		}
	}
}
