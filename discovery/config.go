package discovery

import (
	"cmp"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/storage"
	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"
)

// defaultPort is used for addresses without a port.
const defaultPort = 7946

// nameBytesMax limits a node's name, because every gossip packet carries it.
const nameBytesMax = 128

// Config configures a Pool.
type Config struct {
	// Name is the node's name: letters, digits, '.', '-' and '_', unique in the pool.
	// ID identifies the node even if its name changes.
	Name string
	ID   engine.NodeID
	// Cluster is the cluster that this node belongs to; zero if it belongs to none.
	Cluster engine.UUID
	// DataDir is an existing directory for the last known addresses; empty keeps no files.
	DataDir string
	// FS is the file system that DataDir is on; nil means storage.OS.
	FS storage.FS
	// Bind is the "host:port" to listen on, for both UDP and TCP. Port 0 picks a free
	// port.
	Bind string
	// Advertise is the address given to other nodes, "host" or "host:port". It is required if
	// Bind is an unspecified address (0.0.0.0) and the computer has no private address. A host name,
	// here and in PeerAddr, is resolved again while the pool runs.
	Advertise string
	// PeerAddr is the "host:port" for connections from other nodes. If the host is
	// missing or unspecified, the gossip address's host is used.
	PeerAddr string
	// PeerBound is the IP address at which that port listens; zero means that of Bind. Among the
	// addresses of a name, the node announces one at which it listens.
	PeerBound netip.Addr
	// ClientAddr is the "host:port" for clients, or empty if there is none. A missing host is
	// completed as for PeerAddr. A host name is not resolved.
	ClientAddr string
	// Version is the program's version, shown to users. A long one is cut.
	Version string
	// Level is the highest feature level that the node can work at; 0 means 1.
	Level int
	// LevelMin is the lowest Level that another node may have. See Pool.Outdated.
	LevelMin int
	// Label separates pools that share a network: packets with another label are
	// dropped. It has at most 255 bytes.
	Label string
	// Keys encrypt the gossip; each has 16, 24 or 32 bytes. Two nodes understand each other
	// if they have one key in common. An empty key, or a list without keys, stands for
	// messages without encryption. Then anybody who can connect to the port can take part.
	Keys [][]byte
	// KeyFile is a file with the keys, and replaces Keys: see [LoadKeys]. A changed file
	// takes effect within seconds.
	KeyFile string
	// KeepsKey refuses a change of the keys that leaves none.
	KeepsKey bool
	// Join lists sources of addresses to join; see ParseSource.
	Join []string
	// Timing defaults to LAN().
	Timing Timing
	// Cut simulates network partitions in tests. It returns the direction in which
	// traffic with the node at this gossip address is lost. The other node's Cut must
	// agree. The function must be fast. Cut may be nil.
	Cut func(addr string) streamnet.Direction
	// Delay simulates distance. It returns how long a packet takes to the node at this gossip
	// address. The function must be fast. Delay may be nil.
	Delay func(addr string) time.Duration
	// Listen opens the sockets at the address of Bind, whose port must then not be 0. A
	// simulation sets it; nil opens UDP and TCP sockets.
	Listen func(netip.AddrPort) (Sockets, error)
	// Resolver resolves host names; nil uses the system's resolver.
	Resolver Resolver
	// Logger and Metrics may be nil.
	Logger  *slog.Logger
	Metrics prometheus.Registerer
}

// Timing controls how fast a pool detects failures and how often it searches for nodes.
// Zero fields take LAN's values.
type Timing struct {
	// ProbeInterval is the time between two probes. ProbeTimeout is how long a member may
	// take to answer a probe. A silent member is declared failed after about
	// SuspicionMult times ProbeInterval.
	ProbeInterval, ProbeTimeout time.Duration
	SuspicionMult               int
	// GossipInterval is the pause between gossip packets. PushPullInterval is the pause
	// between full state exchanges with one member.
	GossipInterval, PushPullInterval time.Duration
	// GossipToTheDead is how long a failed member still receives gossip, so that it can
	// refute its failure.
	GossipToTheDead time.Duration
	// StreamTimeout bounds each TCP exchange.
	StreamTimeout time.Duration
	// JoinMin and JoinMax limit the pause between search rounds while no other node is
	// found. JoinSteady is the pause after another node was found. Until this node belongs to a
	// cluster, JoinMin and JoinMax also pace its full state exchanges with other members.
	JoinMin, JoinMax, JoinSteady time.Duration
	// Settle is how long a set of nodes must stay the same before they prepare to form a
	// cluster: see BootstrapConfig.Settle.
	Settle time.Duration
	// FailedKept and LeftKept are how long failed and left members stay listed.
	FailedKept, LeftKept time.Duration
}

// LAN is for nodes in one data centre. It detects a failure in about 5 to 10 s.
func LAN() Timing { return timingOf(memberlist.DefaultLANConfig()) }

// WAN is for nodes in distant data centres.
func WAN() Timing { return timingOf(memberlist.DefaultWANConfig()) }

// Local is for several nodes on one computer.
func Local() Timing {
	t := timingOf(memberlist.DefaultLocalConfig())
	t.ProbeInterval, t.ProbeTimeout = 500*time.Millisecond, 250*time.Millisecond
	t.GossipInterval, t.PushPullInterval = 50*time.Millisecond, 5*time.Second
	t.Settle = 200 * time.Millisecond
	t.JoinMin, t.JoinMax, t.JoinSteady = 100*time.Millisecond, 2*time.Second, 5*time.Second
	return t
}

func timingOf(c *memberlist.Config) Timing {
	return Timing{
		ProbeInterval: c.ProbeInterval, ProbeTimeout: c.ProbeTimeout, SuspicionMult: c.SuspicionMult,
		GossipInterval: c.GossipInterval, PushPullInterval: c.PushPullInterval,
		GossipToTheDead: c.GossipToTheDeadTime, StreamTimeout: c.TCPTimeout,
		JoinMin: time.Second, JoinMax: 30 * time.Second, JoinSteady: 30 * time.Second, Settle: settleDefault,
		FailedKept: 72 * time.Hour, LeftKept: time.Hour,
	}
}

// failAfter is about how long a silent member takes to be declared failed.
func (t Timing) failAfter() time.Duration { return time.Duration(t.SuspicionMult) * t.ProbeInterval }

// withDefaults replaces zero fields by LAN's values. It skips Settle, which the pool does not use:
// StartBootstrap replaces a zero Settle by the same value.
func (t Timing) withDefaults() Timing {
	d := LAN()
	t.SuspicionMult = cmp.Or(t.SuspicionMult, d.SuspicionMult)
	for _, f := range []struct{ v, d *time.Duration }{
		{&t.ProbeInterval, &d.ProbeInterval}, {&t.ProbeTimeout, &d.ProbeTimeout},
		{&t.GossipInterval, &d.GossipInterval}, {&t.PushPullInterval, &d.PushPullInterval},
		{&t.GossipToTheDead, &d.GossipToTheDead}, {&t.StreamTimeout, &d.StreamTimeout},
		{&t.JoinMin, &d.JoinMin}, {&t.JoinMax, &d.JoinMax}, {&t.JoinSteady, &d.JoinSteady},
		{&t.FailedKept, &d.FailedKept}, {&t.LeftKept, &d.LeftKept},
	} {
		if *f.v == 0 {
			*f.v = *f.d
		}
	}
	return t
}

// checkName checks a node's name. Names received from other nodes must pass too, so that no
// node can garble logs or tables.
func checkName(name string) error {
	switch {
	case name == "":
		return invalid("the node's name is empty: give each node a unique name of letters, digits, '.', '-' and '_'")
	case len(name) > nameBytesMax:
		return invalid("the node's name is %d bytes long, at most %d are allowed: set a shorter name", len(name), nameBytesMax)
	}
	for _, r := range name {
		ok := r == '.' || r == '-' || r == '_' || '0' <= r && r <= '9' || 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z'
		if !ok {
			return invalid("the node's name %q holds %q: only letters, digits, '.', '-' and '_' are allowed", name, r)
		}
	}
	return nil
}

func invalid(format string, args ...any) error {
	return engine.ErrInvalid.Because(format, args...)
}

// check validates the settings that can be checked without the network.
func (c *Config) check() error {
	if err := checkName(c.Name); err != nil {
		return err
	}
	if _, err := engine.ParseUUID(string(c.ID)); err != nil {
		return invalid("the node's id is %v", err)
	}
	if err := CheckLabel(c.Label); err != nil {
		return err
	}
	for i, k := range c.Keys {
		if err := checkKey(k); len(k) > 0 && err != nil {
			return invalid("gossip key %d of %d: %v", i+1, len(c.Keys), err)
		}
	}
	return nil
}

// memberlistConfig returns the memberlist settings that do not depend on the sockets. The
// transport adds the label and encrypts, so memberlist must leave space for that.
func (c *Config) memberlistConfig() *memberlist.Config {
	t := c.Timing
	m := memberlist.DefaultLANConfig()
	m.Name = c.Name
	m.UDPBufferSize -= sealedBytes + 2 + len(c.Label)
	m.ProbeInterval, m.ProbeTimeout, m.SuspicionMult = t.ProbeInterval, t.ProbeTimeout, t.SuspicionMult
	m.GossipInterval, m.PushPullInterval = t.GossipInterval, t.PushPullInterval
	m.GossipToTheDeadTime, m.TCPTimeout = t.GossipToTheDead, t.StreamTimeout
	// Compression is not worth its cost: packets are a few hundred bytes, and compressing one
	// allocates 64 KiB. Members with and without compression can talk to each other.
	m.EnableCompression = false
	// A restarted node may use its name at a new address as soon as the node at the old
	// address is declared dead. admit.go checks that, so memberlist need not wait any longer.
	// The setting must not be zero, which means that the name can never be used at another
	// address.
	m.DeadNodeReclaimTime = time.Millisecond
	// memberlist exchanges a range of versions between members. Every range must contain 1,
	// the version of the metadata. The end of the range tells other nodes this node's feature
	// level.
	m.DelegateProtocolMin, m.DelegateProtocolVersion = 1, 1
	m.DelegateProtocolMax = uint8(max(1, c.Level))
	return m
}

// completeAddr replaces a missing or unspecified host by ip.
func completeAddr(what, addr string, ip netip.Addr) (string, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || port == "" || port == "0" {
		return "", invalid("%s %q: expected host:port with a port other than 0", what, addr)
	}
	if host == "" || isUnspecified(host) {
		host = ip.String()
	}
	return net.JoinHostPort(host, port), nil
}

// CheckLabel checks a pool's label.
func CheckLabel(label string) error {
	if len(label) > memberlist.LabelMaxSize {
		return invalid("the gossip label is %d bytes long, at most %d are allowed", len(label), memberlist.LabelMaxSize)
	}
	return nil
}

func isUnspecified(host string) bool {
	ip, err := netip.ParseAddr(strings.Trim(host, "[]"))
	return err == nil && ip.IsUnspecified()
}
