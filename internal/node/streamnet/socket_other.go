//go:build !linux

package streamnet

import "net"

// newSocket returns nil, because sockets exist only on Linux.
func newSocket(net.Conn) socket { return nil }
