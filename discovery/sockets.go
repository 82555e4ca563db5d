package discovery

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/netip"
	"syscall"

	"github.com/hashicorp/memberlist"

	"github.com/diarchy/diarchy/internal/base/system/neterr"
)

// Sockets carry a pool's packets and connections. The pool adds its label and its encryption.
type Sockets interface {
	// The pool uses all methods of memberlist's transport but DialTimeout.
	memberlist.Transport
	// Dial opens a connection, and gives up when ctx ends.
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// realSockets are UDP and TCP.
type realSockets struct{ *memberlist.NetTransport }

func (realSockets) Dial(ctx context.Context, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", addr)
}

// listen opens UDP and TCP sockets on the same port. On error nothing stays open.
func listen(ip netip.Addr, port uint16, logger *log.Logger) (Sockets, netip.AddrPort, error) {
	var nt *memberlist.NetTransport
	var err error
	// With port 0, the system chooses a free TCP port, which may be in use for UDP. So try again.
	for range 10 {
		nt, err = memberlist.NewNetTransport(&memberlist.NetTransportConfig{
			BindAddrs: []string{ip.String()}, BindPort: int(port), Logger: logger,
		})
		if err == nil || port != 0 {
			break
		}
	}
	if err != nil {
		return nil, netip.AddrPort{}, listenError(ip, port, err)
	}
	return realSockets{nt}, netip.AddrPortFrom(ip, uint16(nt.GetAutoBindPort())), nil
}

func listenError(ip netip.Addr, port uint16, err error) error {
	at := netip.AddrPortFrom(ip, port)
	// memberlist wraps the error with %v, so only its text contains the cause.
	if neterr.Mentions(err, syscall.EADDRINUSE) {
		return invalid("gossip address %s is in use by another program: choose another gossip.bind, or stop that program (%v)", at, err)
	}
	if neterr.Mentions(err, syscall.EADDRNOTAVAIL) {
		return invalid("gossip address %s does not belong to this machine: set gossip.bind to one of its addresses (%v)", at, err)
	}
	return fmt.Errorf("listen for gossip on %s: %w", at, err)
}
