package discovery

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// Gossip carries IP addresses. So a node that advertises host names keeps resolving them, and announces
// the result. To the others it then looks like a node that was restarted at another address.

// ownAddresses is what this node announces. It is replaced, never modified.
type ownAddresses struct {
	ports    [2]announcement // see advertisedPorts; the peer port has no IP address if it takes the gossip port's
	problems []NameProblem
}

// NameProblems returns the advertised names that give no usable address now.
func (p *Pool) NameProblems() []NameProblem { return slices.Clone(p.own.Load().problems) }

// setOwn publishes this node's addresses to the rest of the pool, and logs the problems that are new.
func (p *Pool) setOwn(gossipIP, peerIP netip.Addr, problems []NameProblem) {
	before := p.own.Swap(&ownAddresses{[2]announcement{p.ports[0].announce(gossipIP), p.ports[1].announce(peerIP)}, problems})
	for _, now := range problems {
		if before == nil || !slices.ContainsFunc(before.problems, func(was NameProblem) bool { return was.Setting == now.Setting }) {
			p.log.Warn("an advertised name gives no usable address", "setting", now.Setting, "err", now.Err, "kept", now.Kept)
		}
	}
}

func (p *Pool) location() location {
	_, peerPort, _ := splitAddr(p.cfg.PeerAddr, 0)
	return location{
		Ports: p.own.Load().ports, GossipPort: p.list.Load().addr.Port(), PeerPort: peerPort,
		Label: p.cfg.Label, KeyNames: strings.Join(p.Keys(), " "),
	}
}

// followNames keeps the announced addresses equal to those of the advertised names.
func (p *Pool) followNames(ctx context.Context) {
	if !p.ports[0].hasName() && !p.ports[1].hasName() {
		return
	}
	tick := time.NewTicker(p.cfg.Timing.failAfter())
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			p.resolveAgain(ctx)
		}
	}
}

func (p *Pool) resolveAgain(ctx context.Context) {
	own := p.own.Load()
	was := [2]netip.Addr{own.ports[0].IP, own.ports[1].IP}
	now := was
	var problems []NameProblem
	for i, port := range p.ports {
		if !port.hasName() {
			continue
		}
		switch ip, err := port.resolve(ctx, p.cfg.Resolver, was[i], dnsTimeout); {
		case err != nil:
			problems = append(problems, NameProblem{Setting: port.setting, Err: err, Kept: ip})
		case ip.Is4() == was[i].Is4(): // an answer may lack a whole family, because one of its two queries has failed
			now[i] = ip
		}
	}
	if ctx.Err() != nil {
		return
	}
	pr := p.list.Load()
	// The others refuse a second address while the first answers, so the node keeps one that works.
	if pr.silence() <= 2*p.cfg.Timing.failAfter() {
		now[0] = was[0]
	}
	if now != was {
		p.log.Info("an advertised name has a new address", "gossip", now[0], "peer", cmp.Or(now[1], now[0]))
		if err := p.announce(netip.AddrPortFrom(now[0], pr.addr.Port()), now[1]); err != nil {
			p.log.Warn("the new address could not be announced yet", "err", err)
			now = [2]netip.Addr{p.list.Load().addr.Addr(), was[1]}
		}
	}
	p.setOwn(now[0], now[1], problems)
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
