package discovery

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestWhichAddressOfANameIsAnnounced(t *testing.T) {
	withInterfaces(t, "127.0.0.1/8", "10.0.0.1/24", "10.0.0.2/24", "fd00::1/64")
	for _, c := range []struct{ why, bound, records, present, want, says string }{
		{"Debian's own name", "0.0.0.0", "127.0.1.1", "", "", "loopback"},
		{"and that later", "0.0.0.0", "127.0.1.1", "10.0.0.1", "10.0.0.1", "loopback"},
		{"or beside the real one", "0.0.0.0", "127.0.1.1 10.0.0.1", "", "10.0.0.1", ""},
		{"a node on loopback", "127.0.0.1", "127.0.0.1", "", "127.0.0.1", ""},
		{"a blocked name", "0.0.0.0", "0.0.0.0", "10.0.0.1", "10.0.0.1", "unspecified"},
		{"the bound one of two families", "fd00::1", "10.0.0.1 fd00::1", "", "fd00::1", ""},
		{"the server's own of several", "0.0.0.0", "10.9.9.9 fd00::1", "", "fd00::1", ""},
		{"behind NAT", "10.0.0.1", "203.0.113.5", "", "203.0.113.5", ""},
		{"a new address behind NAT", "10.0.0.1", "2001:db8::1 203.0.113.6", "203.0.113.5", "203.0.113.6", ""},
		{"one more record", "0.0.0.0", "10.0.0.1 fd00::1", "fd00::1", "fd00::1", ""},
		{"the server's other address", "0.0.0.0", "10.0.0.2", "10.0.0.1", "10.0.0.2", ""},
		{"the server has moved", "0.0.0.0", "10.0.0.2", "10.9.9.9", "10.0.0.2", ""},
		{"a stale record", "0.0.0.0", "10.9.9.9", "10.0.0.1", "10.0.0.1", "does not listen"},
		{"nothing listens there", "10.0.0.1", "10.0.0.2", "10.0.0.1", "10.0.0.1", "does not listen"},
	} {
		var ips []netip.Addr
		for ip := range strings.FieldsSeq(c.records) {
			ips = append(ips, netip.MustParseAddr(ip))
		}
		present, _ := netip.ParseAddr(c.present)
		want, _ := netip.ParseAddr(c.want)
		got, err := advertisedPort{host: "db1", bound: netip.MustParseAddr(c.bound)}.choose(ips, present)
		if got != want || (err == nil) != (c.says == "") || !strings.Contains(fmt.Sprint(err), c.says) {
			t.Errorf("%s: %v, %v", c.why, got, err)
		}
	}
}

// fixedNames gives every name one address. Without one, it never responds.
type fixedNames struct {
	Resolver
	ip atomic.Value
}

func namesAt(ip string) *fixedNames {
	n := new(fixedNames)
	n.ip.Store(ip)
	return n
}

func (n *fixedNames) LookupNetIP(ctx context.Context, _, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(n.ip.Load().(string)); err == nil {
		return []netip.Addr{ip}, nil
	}
	<-ctx.Done()
	return nil, &net.DNSError{Name: host, Err: "i/o timeout", IsTimeout: true}
}

func TestSavedAddressIsUsedOnlyWhileTheServerHasIt(t *testing.T) {
	port := advertisedPort{host: "db1", bound: netip.IPv4Unspecified()}
	withInterfaces(t, "10.0.0.1/24")
	saved := port.announce(netip.MustParseAddr("10.0.0.1"))
	if ip, _ := port.resolveAtStart(t.Context(), namesAt("127.0.1.1"), saved); ip != saved.IP {
		t.Errorf("on the same server: %v", ip)
	}
	withInterfaces(t, "10.0.0.2/24")
	if ip, err := port.resolveAtStart(t.Context(), namesAt("127.0.1.1"), saved); ip.IsValid() || err == nil {
		t.Errorf("on another: %v, %v", ip, err)
	}
}

// stoppedPair returns the settings of a stopped node, and another of the same cluster that it knew, which is stopped too.
func stoppedPair(t *testing.T, edit func(*Config)) (Config, *Pool) {
	first := config("n1")
	first.Cluster, first.PeerAddr = testID(1), ":7951"
	other := start(t, first)
	c := config("n2", other)
	c.Cluster, c.DataDir, c.Bind = first.Cluster, t.TempDir(), deadAddr(t)
	edit(&c)
	p := start(t, c)
	sees(t, p, "n1=alive n2=alive")
	p.Close()
	other.Close()
	return c, other
}

func TestRestartWithoutNamesOrGossip(t *testing.T) {
	names := namesAt("127.0.0.1")
	c, other := stoppedPair(t, func(c *Config) { c.Resolver, c.Advertise, c.PeerAddr = names, "db2", "db2:7950" })
	names.ip.Store("")
	if problems := CheckNames(t.Context(), c); problems != nil {
		t.Errorf("before the start: %v", problems)
	}
	p := start(t, c)
	if addr, _ := p.PeerAddr(other.cfg.ID); addr != "127.0.0.1:7951" {
		t.Errorf("the other node is at %q", addr)
	}
	shows(t, "the other node is missing", func() (bool, string) {
		return slices.Equal(p.Missing(), []engine.NodeID{other.cfg.ID}), fmt.Sprint(p.Missing())
	})
	names.ip.Store("127.0.0.9")
	shows(t, "the name is reported", func() (bool, string) {
		text := fmt.Sprint(p.NameProblems())
		return strings.Contains(text, "keeps announcing 127.0.0.1"), text
	})
}

func TestCopyOfADataDirectoryKnowsNoPeer(t *testing.T) {
	for name, move := range map[string]func(*Config){
		"at another address": func(c *Config) { c.PeerAddr = "10.0.0.9:7950" },
		"at another port":    func(c *Config) { c.PeerAddr = ":7959" },
		"with another label": func(c *Config) { c.Label = "staging" },
		"with another key":   func(c *Config) { c.Keys = [][]byte{make([]byte, 32)} },
	} {
		c, other := stoppedPair(t, func(*Config) {})
		move(&c)
		if addr, ok := start(t, c).PeerAddr(other.cfg.ID); ok {
			t.Errorf("%s, it would dial %s", name, addr)
		}
	}
}

func TestSilentNameDelaysNoOtherSource(t *testing.T) {
	c := config("n2", start(t, config("n1")))
	stuck := make(chan struct{})
	c.Resolver, c.Join = stuckNames{until: stuck}, append([]string{"db1", "dns://nodes"}, c.Join...)
	p := start(t, c)
	release := sync.OnceFunc(func() { close(stuck) })
	defer release()
	sees(t, p, "n1=alive n2=alive")
	if !p.AwaitsSources() {
		t.Error("two sources have not responded, but the node does not say so")
	}
	release()
	shows(t, "all sources have responded", func() (bool, string) { return !p.AwaitsSources(), "" })
}

// stuckNames does not even respect a timeout.
type stuckNames struct {
	Resolver
	until chan struct{}
}

func (n stuckNames) LookupNetIP(context.Context, string, string) ([]netip.Addr, error) {
	<-n.until
	return nil, net.ErrClosed
}

func TestNewNodeJoinsNeitherOfTwoClustersWithTheSameNames(t *testing.T) {
	var both []*Pool
	for i := range 2 {
		c := patient("n1")
		c.Cluster = testID(i + 1)
		both = append(both, start(t, c))
	}
	c := patient("new", both...)
	c.DataDir = t.TempDir()
	p := start(t, c)
	b, _ := bootstrap(t, p, c.DataDir, 0)
	says(t, b, "sees several")
	p.Close()
	if saved, _ := p.rejoin.load(); saved != nil {
		t.Errorf("with a corrected join list, it would still contact %v", saved)
	}
}
