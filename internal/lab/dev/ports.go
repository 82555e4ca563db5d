package dev

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"syscall"

	"github.com/diarchy/diarchy/internal/base/system/neterr"
)

// The nodes' ports are between portsFrom and portsTo. On Linux, the system chooses the ports
// of outgoing connections from 32768 on. If a node's port were in that range, a connection
// could take it while the node is not running.
const portsFrom, portsTo = 10_000, 32_767

// Port returns a port of 127.0.0.1 that is free for TCP and UDP: the preferred port if
// possible. The map has the ports that are taken already. Port returns none of them, and adds
// the new port to the map.
func Port(preferred int, taken map[int]bool) (int, error) {
	port := preferred
	var err error
	for range 100 {
		if port > 0 && !taken[port] {
			if err = reserve(port); err == nil {
				taken[port] = true
				return port, nil
			}
		}
		port = portsFrom + rand.IntN(portsTo-portsFrom+1)
	}
	return 0, fmt.Errorf("found no port of 127.0.0.1 that is free for TCP and UDP; stop some programs that use ports: %w", err)
}

// reservations has the listeners that the function "reserve" has opened, by port. They stay
// open until this process ends.
var reservations sync.Map

// reserve reserves a free port for this process. So no other 'diarchy dev' or test can
// choose the port before the node binds it, or while the node restarts. The reservation is
// a listener on a loopback address that no node uses. Systems that have only 127.0.0.1 have
// no reservations.
func reserve(port int) error {
	l, err := net.Listen("tcp", net.JoinHostPort("127.64.0.1", strconv.Itoa(port)))
	if neterr.Is(err, syscall.EADDRNOTAVAIL) {
		return free(port)
	}
	if err != nil {
		return err
	}
	if err := free(port); err != nil {
		return errors.Join(err, l.Close())
	}
	reservations.Store(port, l)
	return nil
}

func free(port int) error {
	addr := Loopback(port)
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}
	defer l.Close()
	u, err := net.ListenPacket("udp", addr)
	if err != nil {
		return err
	}
	return u.Close()
}

// Loopback returns the address of a port on 127.0.0.1.
func Loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }
