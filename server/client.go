package server

import "net/netip"

// clientOf says who a client is, for all limits that are shared among clients. It is the holder of a token
// or certificate, wherever it connects from, and its rate limit is in its caller. Without either, it is
// the host of the address. One computer usually has a whole /64 of IPv6.
func clientOf(who *caller, addr string) string {
	if who != nil && who.life != nil && !who.isEverybody {
		return who.name
	}
	ap, err := netip.ParseAddrPort(addr)
	if err != nil {
		return ""
	}
	if ip := ap.Addr().Unmap(); ip.Is4() {
		return ip.String()
	}
	return netip.PrefixFrom(ap.Addr(), 64).Masked().String()
}
