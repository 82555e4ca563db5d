package config

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// addresses checks the three ports and sets the advertised addresses that are missing.
func (k *checker) addresses() {
	c := k.c
	ports := []struct {
		path string
		l    *Listener
	}{{"gossip", &c.Gossip.Listener}, {"peer", &c.Peer}, {"client", &c.Client.Listener}}
	for i, p := range ports {
		if c.Embedded && p.path != "client" {
			k.embeddedPort(p.path, p.l)
			continue
		}
		if c.Embedded && p.l.Bind == "" || !k.bind(p.path+".bind", p.l.Bind) {
			continue
		}
		k.advertise(p.path, p.l)
		for _, q := range ports[:i] {
			if clash(p.l.Bind, q.l.Bind) {
				k.refuse(p.path+".bind", "= %q is also %s: give each its own port", p.l.Bind, c.Spell(q.path+".bind"))
			}
		}
	}
}

// embeddedPort leaves it to the operating system to judge an address, because the node opens the port at once.
func (k *checker) embeddedPort(name string, l *Listener) {
	_, port, err := net.SplitHostPort(l.Bind)
	switch {
	case err != nil:
		k.refuse(name+".bind", `= %q: expected "host:port"`, l.Bind)
	case l.Advertise == "":
	case strings.Trim(port, "0") == "":
		k.refuse(name+".advertise", "= %q cannot lead to a port that is chosen at random: give %s a port",
			l.Advertise, k.c.Spell(name+".bind"))
	default:
		k.advertise(name, l)
	}
}

func (k *checker) bind(path, addr string) bool {
	host, err := CheckAddress(addr)
	if err != nil {
		k.refuse(path, "= %q: %s", addr, err)
		return false
	}
	k.warnForeignAddress(path, addr, host)
	return host == "" || k.resolves(path, addr, host)
}

// warnForeignAddress warns about an address that this machine does not have. This is not an
// error, because the configuration may be for another machine.
func (k *checker) warnForeignAddress(path, addr, host string) {
	ip := net.ParseIP(host)
	if ip == nil || ip.IsUnspecified() || ip.IsLoopback() {
		return
	}
	if addrs, err := k.addrs(); err == nil && !hasAddr(addrs, ip) {
		k.warn(path, "= %q: this machine does not have the address, so the node cannot start here", addr)
	}
}

func (k *checker) addrs() ([]HostAddr, error) {
	if k.known.Addrs != nil {
		return k.known.Addrs()
	}
	return HostAddrs()
}

// resolves reports whether a host is an IP address or a name that resolves.
func (k *checker) resolves(path, addr, host string) bool {
	if err := k.resolve(host, bindLookupTimeout); err != nil {
		k.refuse(path, "= %q: the name does not resolve (%s): expected an address of this machine or a name that has one", addr, err)
		return false
	}
	return true
}

// A node needs the name in a bind setting. That in client.advertise can only cause a warning, so it must not delay a start.
const (
	bindLookupTimeout   = 5 * time.Second
	clientLookupTimeout = 250 * time.Millisecond
)

func (k *checker) resolve(host string, within time.Duration) error {
	if _, err := netip.ParseAddr(host); err == nil {
		return nil
	}
	if k.known.Resolve != nil {
		return k.known.Resolve(host)
	}
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	_, err := net.DefaultResolver.LookupHost(ctx, host)
	return err
}

// advertise leaves the names that gossip announces to Known.Checks.
func (k *checker) advertise(name string, l *Listener) {
	path := name + ".advertise"
	if l.Advertise != "" {
		host, err := CheckAddress(l.Advertise)
		switch {
		case err != nil:
			k.refuse(path, "= %q: %s", l.Advertise, err)
		case wildcard(host):
			k.refuse(path, "= %q: expected the one address at which other nodes reach this node", l.Advertise)
		case name == "client": // a warning is enough: only clients use this address, and a pod's name resolves only after its node has started
			err := k.resolve(host, clientLookupTimeout)
			if slow, ok := errors.AsType[net.Error](err); err != nil && !(ok && slow.Timeout()) {
				k.warn(path, "= %q: the name does not resolve here (%s); clients must be able to resolve it", l.Advertise, err)
			}
		}
		return
	}
	host, port, _ := net.SplitHostPort(l.Bind)
	if !wildcard(host) {
		l.Advertise = l.Bind
		return
	}
	ip, err := k.chooseAddress(host, k.formerAddr(name))
	if err != nil {
		set := "set"
		if errors.Is(err, errMayBeLate) {
			set = "otherwise set"
		}
		k.refuse(name+".bind", "= %q means all addresses, and %s is not set: %s; %s %s to the address at which other nodes reach this node",
			l.Bind, k.c.Spell(path), err, set, k.c.Spell(path))
		return
	}
	l.Advertise = net.JoinHostPort(ip.String(), port)
}

func (k *checker) formerAddr(port string) FormerAddr {
	if k.known.StoredAddress == nil || k.c.DataDir == "" {
		return FormerAddr{}
	}
	return k.known.StoredAddress(k.c.DataDir, port)
}

// CheckAddress parses HOST:PORT, with a numeric port of 1 or higher, and returns the host.
// An empty host means all addresses.
func CheckAddress(addr string) (host string, err error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		if ip, perr := netip.ParseAddr(strings.Trim(addr, "[]")); perr == nil && ip.Is6() {
			return "", fmt.Errorf(`an IPv6 address goes in brackets, with a port: expected "[%s]:PORT"`, ip)
		}
		if strings.Count(addr, ":") > 1 && !strings.Contains(addr, "]") {
			return "", errors.New(`an IPv6 address goes in brackets: expected "[HOST]:PORT"`)
		}
		if strings.Contains(err.Error(), "missing port") {
			return "", errors.New(`the port is missing: expected "HOST:PORT"`)
		}
		return "", errors.New(`expected "HOST:PORT"`)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
		return "", fmt.Errorf("port %q: expected a number from 1 to 65535", port)
	}
	if host != "" && !plausibleHost(host) {
		return "", fmt.Errorf("host %q: expected an address or a host name", host)
	}
	return host, nil
}

// IsHost reports whether a text is a host name, or the IP address of one host.
func IsHost(host string) bool { return plausibleHost(host) && !wildcard(host) }

// certifiedAddrsMax keeps a certificate within the size of a handshake. A Kubernetes host can have an address for every service.
const certifiedAddrsMax = 64

// CertificateHosts returns the names and addresses at which clients may reach the node now, sorted. A node that issues its
// own certificate puts them in it.
func (c *Config) CertificateHosts() []string {
	bind, _, _ := net.SplitHostPort(c.Client.Bind)
	advertised, _, _ := net.SplitHostPort(c.Client.Advertise)
	hosts := append([]string{c.Name, bind, advertised, "localhost", "127.0.0.1", "::1"}, c.TLS.Hosts...)
	if wildcard(bind) {
		addrs, _ := HostAddrs() // the advertised address is enough to serve
		addrs = addrsWith(addrs, func(a HostAddr) bool { return a.IP.IsGlobalUnicast() })
		for _, a := range addrs[:min(len(addrs), certifiedAddrsMax)] {
			hosts = append(hosts, a.IP.String())
		}
	}
	hosts = slices.DeleteFunc(hosts, func(host string) bool { return !IsHost(host) })
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// plausibleHost accepts IP addresses and host names. A name with only digits and dots is a
// malformed address, not a name.
func plausibleHost(host string) bool {
	if _, err := netip.ParseAddr(host); err == nil {
		return true
	}
	if len(host) > 253 || strings.Trim(host, "0123456789.") == "" {
		return false
	}
	for _, label := range strings.Split(strings.TrimSuffix(host, "."), ".") {
		if label == "" || len(label) > 63 || strings.Trim(label, letters) != "" || label[0] == '-' {
			return false
		}
	}
	return true
}

const letters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"

func wildcard(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "" || err == nil && ip.IsUnspecified()
}

func clash(a, b string) bool {
	ha, pa, erra := net.SplitHostPort(a)
	hb, pb, errb := net.SplitHostPort(b)
	na, _ := strconv.Atoi(pa)
	nb, _ := strconv.Atoi(pb)
	return erra == nil && errb == nil && na == nb && (listensAt(ha) == listensAt(hb) || wildcard(ha) || wildcard(hb))
}

// listensAt returns one spelling for each address. For localhost, Go listens on IPv4.
func listensAt(host string) string {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap().String()
	}
	if host = strings.ToLower(host); host == "localhost" {
		return "127.0.0.1"
	}
	return host
}
