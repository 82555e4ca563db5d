package config

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
)

// HostAddr is an address of this machine.
type HostAddr struct {
	IP net.IP
	// Idle says that its interface has no carrier, or is a bridge without ports.
	Idle bool
	// Temporary marks an IPv6 privacy address, which the system replaces after some hours.
	Temporary bool
}

// MayBeChosen reports whether a node may begin to advertise the address.
func (a HostAddr) MayBeChosen() bool { return a.IP.IsGlobalUnicast() && !a.Temporary }

// FormerAddr is the address that a node has last advertised for a port. IP is nil if there is none, or if it is a name.
type FormerAddr struct {
	IP net.IP
	// Beside has the other addresses that the machine had while it had IP.
	Beside []net.IP
}

var errMayBeLate = errors.New("if it is only late, as with DHCP after a boot, start the node again when it is there")

func isV4(ip net.IP) bool { return ip.To4() != nil }

// chooseAddress returns the address at which other machines reach a port on a wildcard address. For "::" only IPv6
// addresses count. It keeps the former address if the machine still has it, and returns an error instead of a guess.
func (k *checker) chooseAddress(wildcard string, former FormerAddr) (net.IP, error) {
	addrs, err := k.addrs()
	if err != nil {
		return nil, fmt.Errorf("this machine's addresses cannot be listed (%w)", err)
	}
	fits := func(ip net.IP) bool { return ip.IsGlobalUnicast() && (wildcard != "::" || !isV4(ip)) }
	candidates := addrsWith(addrs, func(a HostAddr) bool { return a.MayBeChosen() && fits(a.IP) })
	switch {
	case !fits(former.IP):
		return firstAddress(candidates)
	case hasAddr(addrs, former.IP):
		return former.IP, nil
	}
	return nextAddress(candidates, former)
}

// firstAddress prefers interfaces that are in use, and among those IPv4.
func firstAddress(addrs []HostAddr) (net.IP, error) {
	if inUse := addrsWith(addrs, func(a HostAddr) bool { return !a.Idle }); len(inUse) > 0 {
		addrs = inUse
	}
	if v4 := addrsWith(addrs, func(a HostAddr) bool { return isV4(a.IP) }); len(v4) > 0 {
		addrs = v4
	}
	return onlyAddress(addrs)
}

// nextAddress returns the successor of an address that is gone, as after a new DHCP lease or a move to another machine.
// The former address may only be late, so what is there without it, such as Docker's bridge, is no successor.
func nextAddress(addrs []HostAddr, former FormerAddr) (net.IP, error) {
	successors := addrsWith(addrs, func(a HostAddr) bool {
		return !a.Idle && isV4(a.IP) == isV4(former.IP) && !slices.ContainsFunc(former.Beside, a.IP.Equal)
	})
	if len(successors) > 0 {
		return onlyAddress(successors)
	}
	others := ""
	if len(addrs) > 0 {
		others = " (" + listAddrs(addrs) + " cannot: a replacement is new, of the same IP version, and has a carrier)"
	}
	return nil, fmt.Errorf("this machine does not have %s, which the node has advertised so far, and no address replaces it%s; %w",
		former.IP, others, errMayBeLate)
}

func onlyAddress(addrs []HostAddr) (net.IP, error) {
	switch len(addrs) {
	case 1:
		return addrs[0].IP, nil
	case 0:
		return nil, errors.New("this machine has no address beyond loopback")
	}
	return nil, fmt.Errorf("this machine has several (%s)", listAddrs(addrs))
}

func addrsWith(addrs []HostAddr, keep func(HostAddr) bool) []HostAddr {
	return slices.DeleteFunc(slices.Clone(addrs), func(a HostAddr) bool { return !keep(a) })
}

func hasAddr(addrs []HostAddr, ip net.IP) bool {
	return slices.ContainsFunc(addrs, func(a HostAddr) bool { return a.IP.Equal(ip) })
}

func listAddrs(addrs []HostAddr) string {
	var texts []string
	for _, a := range addrs {
		texts = append(texts, a.IP.String())
	}
	return strings.Join(texts, ", ")
}
