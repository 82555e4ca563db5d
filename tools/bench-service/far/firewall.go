//go:build linux

package main

import "golang.org/x/sys/unix"

// A firewall has lost its state: it drops the packets of each TCP connection whose beginning it has not seen,
// and tells neither end.
type firewall map[flow]bool

// A flow is one direction of a connection: both addresses, then both ports.
type flow [12]byte

// admits takes an IPv4 packet.
func (f firewall) admits(packet []byte) bool {
	const protocolAt, addressesAt, flagsAt, syn = 9, 12, 13, 0x02
	tcp := packet[min(len(packet), 4*int(packet[0]&0xf)):]
	if packet[protocolAt] != unix.IPPROTO_TCP || len(tcp) <= flagsAt {
		return true
	}
	var key flow
	copy(key[:8], packet[addressesAt:])
	copy(key[8:], tcp)
	if tcp[flagsAt]&syn != 0 {
		f[key] = true
	}
	return f[key]
}
