package discovery

import (
	"maps"
	"net/netip"
	"slices"
	"time"
)

// secondClusterMax limits the remembered nodes of a second cluster. A few are enough to find it.
const secondClusterMax = 5

// secondCluster remembers nodes of other clusters that were probably meant to be in this one, because they have its gossip
// key or are among its join addresses. Any other node may just have got a former member's address. memberTable.mu guards it.
type secondCluster struct {
	encrypted bool // only nodes with this cluster's key can be heard
	// These have the addresses that the sources have listed in this search round, and in the one before.
	listed, listedBefore map[netip.AddrPort]bool
	seen                 map[netip.AddrPort]time.Time
}

// beginListing is called at the start of each search round.
func (h *memberTable) beginListing(encrypted bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := &h.second
	s.encrypted, s.listedBefore, s.listed = encrypted, s.listed, map[netip.AddrPort]bool{}
}

func (h *memberTable) noteListed(addrs []netip.AddrPort) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, addr := range addrs {
		if len(h.second.listed) < roundAddrsMax {
			h.second.listed[addr] = true
		}
	}
}

func (s *secondCluster) note(addr netip.AddrPort, now time.Time) {
	if !s.encrypted && !s.listed[addr] && !s.listedBefore[addr] {
		return
	}
	if _, known := s.seen[addr]; known || len(s.seen) < secondClusterMax {
		s.seen[addr] = now
	}
}

// SecondCluster returns the gossip addresses of some nodes that have lately been heard of in another cluster, although they
// have this node's gossip key or are among its join addresses.
func (p *Pool) SecondCluster() (addrs []string) {
	h := p.members
	h.mu.Lock()
	defer h.mu.Unlock()
	oldest := h.now().Add(-3 * p.cfg.Timing.JoinSteady) // each search round meets them again
	maps.DeleteFunc(h.second.seen, func(_ netip.AddrPort, at time.Time) bool { return at.Before(oldest) })
	for addr := range h.second.seen {
		addrs = append(addrs, addr.String())
	}
	slices.Sort(addrs)
	return addrs
}
