// Package loopback recognises addresses that only this computer can reach. By default, a
// node needs TLS to listen on any other address.
package loopback

import (
	"net"
	"net/netip"
	"strings"
)

// Host reports whether host is a loopback address or localhost. It returns false for any
// other name, because the address of a name may change.
func Host(host string) bool {
	if host == "localhost" || strings.HasSuffix(host, ".localhost") {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}

// Addr is Host for "host:port". It returns true for a malformed address, because no port
// can be opened at such an address.
func Addr(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	return err != nil || Host(host)
}
