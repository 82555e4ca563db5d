package discovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/storage"
)

// This file has the one rule by which a node chooses the IP address that it announces for a port: at its start, in
// 'diarchy validate', and while it follows a name (names.go).

// savedAddrTimeout replaces dnsTimeout at the start if the node has a saved address to go on with.
const savedAddrTimeout = 250 * time.Millisecond

// A NameProblem says why an advertised host gives no address to announce.
type NameProblem struct {
	// Setting is "gossip.advertise" or "peer.advertise".
	Setting string
	Err     error
	// Kept is the address that the node goes on announcing. Without one, the node does not start.
	Kept netip.Addr
}

func (p NameProblem) String() string {
	if p.Kept.IsValid() {
		return fmt.Sprintf("%v; the node keeps announcing %s", p.Err, p.Kept)
	}
	return p.Err.Error()
}

// An advertisedPort is the gossip port or the peer port.
type advertisedPort struct {
	setting string
	host    string     // an IP address or a name; "" if none is configured
	bound   netip.Addr // where the port listens
}

// An announcement is the address that a node has chosen for a port.
type announcement struct {
	Host string     `json:"host,omitempty"`
	IP   netip.Addr `json:"ip"`
	// IsLocal is true if the port listens at IP, which it does not behind NAT.
	IsLocal bool `json:"local,omitempty"`
}

// advertisedPorts returns the gossip port and the peer port. Other checks report a malformed address.
func advertisedPorts(c *Config, gossipBound netip.Addr) [2]advertisedPort {
	gossipHost, _, _ := splitAddr(c.Advertise, 0)
	peerHost, _, _ := splitAddr(c.PeerAddr, 0)
	if isUnspecified(peerHost) {
		peerHost = ""
	}
	peerBound := cmp.Or(c.PeerBound, gossipBound).Unmap()
	if peerBound.IsUnspecified() {
		peerBound = netip.IPv4Unspecified() // a listener reports "::" for both families
	}
	return [2]advertisedPort{{"gossip.advertise", gossipHost, gossipBound.Unmap()}, {"peer.advertise", peerHost, peerBound}}
}

func (a advertisedPort) hasName() bool {
	_, err := netip.ParseAddr(a.host)
	return a.host != "" && err != nil
}

func (a advertisedPort) listensAt(ip netip.Addr) bool {
	if a.bound.IsUnspecified() {
		return slices.Contains(localAddrs(), ip)
	}
	return ip == a.bound
}

func (a advertisedPort) announce(ip netip.Addr) announcement {
	return announcement{Host: a.host, IP: ip, IsLocal: a.listensAt(ip)}
}

// choose returns one of a name's addresses, or an error if none should replace the present one, which may be zero.
func (a advertisedPort) choose(ips []netip.Addr, present netip.Addr) (netip.Addr, error) {
	// Debian and cloud-init give a server's own name the address 127.0.1.1, which would lead every other node to itself.
	allowsLoopback := a.bound.IsLoopback() || a.host == "localhost"
	usable := slices.DeleteFunc(slices.Clone(ips), func(ip netip.Addr) bool { return ip.IsUnspecified() || ip.IsLoopback() && !allowsLoopback })
	switch {
	case slices.Contains(usable, present):
		return present, nil
	case len(usable) == 0:
		return present, fmt.Errorf("the name %s resolves only to %v here, and other nodes cannot use a loopback or unspecified address: "+
			"correct /etc/hosts or DNS, or advertise an IP address", a.host, ips)
	}
	rank := func(ip netip.Addr) (n int) {
		if a.listensAt(ip) {
			n += 2
		}
		if ip.Is4() == cmp.Or(present, a.bound).Is4() {
			n++
		}
		return n
	}
	best := slices.MaxFunc(usable, func(x, y netip.Addr) int { return cmp.Compare(rank(x), rank(y)) })
	if present.IsValid() && a.listensAt(present) && !a.listensAt(best) {
		return present, fmt.Errorf("the name %s now resolves to %s, where this node does not listen: correct the name, "+
			"or restart the node with that address in bind or, behind NAT, in advertise", a.host, best)
	}
	return best, nil
}

// resolve returns the address to announce. With an error, that is the present one.
func (a advertisedPort) resolve(ctx context.Context, r Resolver, present netip.Addr, within time.Duration) (netip.Addr, error) {
	if !a.hasName() {
		ip, _ := netip.ParseAddr(a.host)
		return ip.Unmap(), nil
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	ips, err := lookup(ctx, r, a.host)
	if err != nil {
		return present, fmt.Errorf("the name %s does not resolve: %w", a.host, err)
	}
	return a.choose(ips, present)
}

// resolveAtStart goes on with a saved address if the name gives none, unless the server has lost that address.
func (a advertisedPort) resolveAtStart(ctx context.Context, r Resolver, saved announcement) (netip.Addr, error) {
	if !saved.IP.IsValid() || a.announce(saved.IP) != saved {
		return a.resolve(ctx, r, netip.Addr{}, dnsTimeout)
	}
	ip, err := a.resolve(ctx, r, saved.IP, savedAddrTimeout)
	if slow, ok := errors.AsType[net.Error](err); ok && slow.Timeout() {
		return ip, nil // followNames waits longer
	}
	return ip, err
}

// resolvePorts returns the addresses to start with, in the order of advertisedPorts. That of a port without a host is zero.
func resolvePorts(ctx context.Context, r Resolver, ports [2]advertisedPort, saved [2]announcement) (ips [2]netip.Addr, problems []NameProblem) {
	var errs [2]error
	var lookups sync.WaitGroup
	for i, port := range ports {
		lookups.Go(func() { ips[i], errs[i] = port.resolveAtStart(ctx, r, saved[i]) })
	}
	lookups.Wait()
	for i, err := range errs {
		if err != nil {
			problems = append(problems, NameProblem{Setting: ports[i].setting, Err: err, Kept: ips[i]})
		}
	}
	return ips, problems
}

// CheckNames returns what [Start] would find wrong with the names in Advertise and PeerAddr. It opens no socket, and also
// uses the fields Bind, PeerBound, DataDir, FS and Resolver.
func CheckNames(ctx context.Context, c Config) []NameProblem {
	r := cmp.Or[Resolver](c.Resolver, net.DefaultResolver)
	bound, _, err := resolveBind(ctx, r, c.Bind)
	if err != nil {
		return nil // Start reports that
	}
	saved := loadAddressBook(cmp.Or(c.FS, storage.OS), c.DataDir).content.Own.Ports
	_, problems := resolvePorts(ctx, r, advertisedPorts(&c, bound), saved)
	return problems
}
