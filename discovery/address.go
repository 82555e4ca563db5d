package discovery

import (
	"context"
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// A Resolver resolves host names. [net.Resolver] implements it.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
	LookupSRV(ctx context.Context, service, proto, name string) (string, []*net.SRV, error)
}

// interfaceAddrs is replaced in tests.
var interfaceAddrs = net.InterfaceAddrs

// hostBytesMax is more than the longest possible host name with a port.
const hostBytesMax = 300

// splitAddr splits "host", "host:port", "[v6]:port" or a plain IPv6 address.
func splitAddr(addr string, defaultPort uint16) (host string, port uint16, err error) {
	if len(addr) > hostBytesMax || !printable(addr) || strings.Contains(addr, " ") {
		return "", 0, invalid("address %.80q: expected host:port, for IPv6 [address]:port", addr)
	}
	if ip, e := netip.ParseAddr(addr); e == nil {
		return ip.String(), defaultPort, nil
	}
	host, p, err := net.SplitHostPort(addr)
	if err != nil {
		if _, _, e := net.SplitHostPort(addr + ":1"); e != nil || addr == "" {
			return "", 0, invalid("address %q: expected host:port, for IPv6 [address]:port", addr)
		}
		return addr, defaultPort, nil
	}
	n, err := strconv.ParseUint(p, 10, 16)
	if err != nil {
		return "", 0, invalid("address %q: the port must be a number from 0 to 65535", addr)
	}
	return host, uint16(n), nil
}

// lookup resolves a host to its addresses, IPv4 first.
func lookup(ctx context.Context, r Resolver, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	found, err := r.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	var v4, v6 []netip.Addr
	for _, ip := range found {
		if ip = ip.Unmap(); ip.Is4() {
			v4 = append(v4, ip)
		} else {
			v6 = append(v6, ip)
		}
	}
	return append(v4, v6...), nil
}

// resolveBind returns the address to listen on. It resolves names itself, because
// memberlist would listen on all interfaces if it got a name instead of an IP address.
func resolveBind(ctx context.Context, r Resolver, bind string) (netip.Addr, uint16, error) {
	host, port, err := splitAddr(bind, defaultPort)
	if err != nil {
		return netip.Addr{}, 0, err
	}
	if host == "" {
		return netip.IPv4Unspecified(), port, nil
	}
	ips, err := lookup(ctx, r, host)
	if err != nil || len(ips) == 0 {
		return netip.Addr{}, 0, invalid("gossip bind address %q does not resolve: %v", bind, err)
	}
	return ips[0], port, nil
}

// gossipAddr returns the address to give to other nodes. The argument "ip" is that of the advertised host, if there is one,
// and "bound" is the address of the open sockets.
func gossipAddr(advertise string, ip netip.Addr, bound netip.AddrPort) (netip.AddrPort, error) {
	if advertise == "" {
		if !bound.Addr().IsUnspecified() {
			return bound, nil
		}
		ip, err := privateAddr(bound.Addr())
		if err != nil {
			return netip.AddrPort{}, err
		}
		return netip.AddrPortFrom(ip, bound.Port()), nil
	}
	_, port, err := splitAddr(advertise, bound.Port())
	if err != nil {
		return netip.AddrPort{}, err
	}
	if !ip.IsValid() || ip.IsUnspecified() || port == 0 {
		return netip.AddrPort{}, invalid("gossip advertise address %q: expected an address that other nodes can reach, not the unspecified one", advertise)
	}
	return netip.AddrPortFrom(ip, port), nil
}

// privateAddr returns a private address of this computer. It prefers IPv4 if the sockets
// accept IPv4 and IPv6.
func privateAddr(bind netip.Addr) (netip.Addr, error) {
	all, err := interfaceAddrs()
	if err != nil {
		return netip.Addr{}, invalid("gossip is bound to %s and the machine's addresses cannot be read (%v): set gossip.advertise", bind, err)
	}
	var v6 netip.Addr
	for _, a := range all {
		n, ok := a.(*net.IPNet)
		if !ok {
			continue
		}
		ip, ok := netip.AddrFromSlice(n.IP)
		if ip = ip.Unmap(); !ok || !ip.IsPrivate() {
			continue
		}
		if ip.Is4() {
			return ip, nil
		}
		if !v6.IsValid() && !bind.Is4() {
			v6 = ip
		}
	}
	if v6.IsValid() {
		return v6, nil
	}
	return netip.Addr{}, invalid("gossip is bound to %s (all interfaces) and this machine has no private address to advertise: set gossip.advertise to an address at which other nodes reach this one", bind)
}

// ownAddrs returns the addresses at which this node would reach itself.
func ownAddrs(bound, advertised netip.AddrPort) map[netip.AddrPort]bool {
	own := map[netip.AddrPort]bool{bound: true, advertised: true}
	if !bound.Addr().IsUnspecified() {
		return own
	}
	own[netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), bound.Port())] = true
	own[netip.AddrPortFrom(netip.IPv6Loopback(), bound.Port())] = true
	for _, ip := range localAddrs() {
		own[netip.AddrPortFrom(ip, bound.Port())] = true
	}
	return own
}

// localAddrs returns the addresses of this computer's interfaces, or none if they cannot be read.
func localAddrs() (ips []netip.Addr) {
	all, _ := interfaceAddrs()
	for _, a := range all {
		if n, ok := a.(*net.IPNet); ok {
			if ip, ok := netip.AddrFromSlice(n.IP); ok {
				ips = append(ips, ip.Unmap())
			}
		}
	}
	return ips
}
