package world

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
)

// A NameFault is how the name service responds.
type NameFault int32

// The states of the name service.
const (
	NamesWork       NameFault = iota
	NamesAreSilent            // no lookup gets a response
	NamesAreStale             // each name has an address that nobody has
	NamesAreSeveral           // each name has two such addresses too, one of each family
	NamesOnLoopback           // each name has Debian's address for a server's own name
)

func (f NameFault) String() string {
	return [...]string{"works", "is silent", "is stale", "has several records", "responds with 127.0.1.1"}[f]
}

const nameSuffix = ".test"

// Names is the name service of a world whose nodes advertise and join by host names. It implements discovery.Resolver.
type Names struct{ fault atomic.Int32 }

// Set changes the responses.
func (n *Names) Set(f NameFault) { n.fault.Store(int32(f)) }

// LookupNetIP implements discovery.Resolver.
func (n *Names) LookupNetIP(ctx context.Context, _, host string) ([]netip.Addr, error) {
	own := netip.MustParseAddr(strings.TrimSuffix(host, nameSuffix))
	unused := netip.AddrFrom4([4]byte{10, 9, 9, own.As4()[3]})
	switch NameFault(n.fault.Load()) {
	case NamesAreSilent:
		<-ctx.Done()
		return nil, &net.DNSError{Name: host, Err: "i/o timeout", IsTimeout: true}
	case NamesAreStale:
		return []netip.Addr{unused}, nil
	case NamesAreSeveral:
		return []netip.Addr{netip.MustParseAddr("fd00::1"), unused, own}, nil
	case NamesOnLoopback:
		return []netip.Addr{netip.MustParseAddr("127.0.1.1")}, nil
	}
	return []netip.Addr{own}, nil
}

// LookupSRV implements discovery.Resolver.
func (*Names) LookupSRV(_ context.Context, _, _, name string) (string, []*net.SRV, error) {
	return "", nil, &net.DNSError{Name: name, Err: "no such host", IsNotFound: true}
}

// advertised returns the address of a port as the computer's configuration gives it to other nodes.
func (c *Computer) advertised(port string) string {
	if c.w.Names != nil {
		return net.JoinHostPort(c.Host+nameSuffix, port)
	}
	return net.JoinHostPort(c.Host, port)
}
