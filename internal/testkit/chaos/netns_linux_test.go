package chaos

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// network gives each node its own network namespace. A bridge connects the namespaces. The
// test's process has an address on the bridge too, so that its clients can reach the nodes.
type network struct {
	t      *testing.T
	cutter string // program that cuts the links: nft, or ip if nft is not installed
	id     string
	subnet string
	// The number of each node's namespace.
	of map[*node]int
}

// networks counts the networks that this process has created, so that each network gets its
// own addresses.
var networks atomic.Int32

// newNetwork skips the test, with the reason, if network namespaces cannot be created.
func newNetwork(t *testing.T) *network {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can create network namespaces")
	}
	if _, err := exec.LookPath("ip"); err != nil {
		t.Skipf("no ip program: %v", err)
	}
	k := int(networks.Add(1))
	w := &network{t: t, cutter: "nft", id: fmt.Sprintf("dch%d-%d", os.Getpid()%100000, k), of: map[*node]int{}}
	// 198.18.0.0/15 is reserved for network tests.
	w.subnet = fmt.Sprintf("198.18.%d.", (os.Getpid()*4+k)%256)
	if _, err := exec.LookPath("nft"); err != nil {
		w.cutter = "ip"
	}
	t.Logf("cuts are made with %s", w.cutter)
	t.Cleanup(func() {
		for i := range size {
			_ = exec.Command("ip", "netns", "del", w.namespace(i)).Run()
		}
		_ = exec.Command("ip", "link", "del", w.id).Run()
	})
	if err := w.make(); err != nil {
		t.Skipf("no network namespaces here: %v", err)
	}
	return w
}

func (w *network) namespace(i int) string { return fmt.Sprintf("%s.%d", w.id, i) }
func (w *network) host(i int) string      { return fmt.Sprintf("%s%d", w.subnet, i+1) }

func (w *network) make() error {
	lines := []string{
		"ip link add " + w.id + " type bridge", "ip addr add " + w.subnet + "254/24 dev " + w.id, "ip link set " + w.id + " up",
	}
	for i := range size {
		ns, end := w.namespace(i), fmt.Sprintf("%s%c", w.id, 'a'+i)
		lines = append(lines,
			"ip netns add "+ns, "ip link add "+end+" type veth peer name eth0 netns "+ns, "ip link set "+end+" master "+w.id+" up",
			"ip -n "+ns+" addr add "+w.host(i)+"/24 dev eth0", "ip -n "+ns+" link set eth0 up", "ip -n "+ns+" link set lo up")
		if w.cutter == "nft" {
			in := "ip netns exec " + ns + " nft "
			lines = append(lines, in+"add table inet cut", in+"add chain inet cut in { type filter hook input priority 0 ; }")
		}
	}
	for _, l := range lines {
		if err := sh(l); err != nil {
			return err
		}
	}
	return nil
}

// sh runs a command line. It splits the words at spaces.
func sh(line string) error {
	words := strings.Fields(line)
	if out, err := exec.Command(words[0], words[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", line, err, out)
	}
	return nil
}

func (w *network) must(format string, args ...any) {
	w.t.Helper()
	if err := sh(fmt.Sprintf(format, args...)); err != nil {
		w.t.Fatal(err)
	}
}

// cut drops the packets from one node to another. With nft the receiver drops them. Without
// nft, the sender gets a wrong MAC address for the receiver.
func (w *network) cut(from, to *node) {
	f, t := w.of[from], w.of[to]
	if w.cutter == "nft" {
		w.must("ip netns exec %s nft add rule inet cut in ip saddr %s drop", w.namespace(t), w.host(f))
		return
	}
	w.must("ip -n %s neigh replace %s lladdr 02:00:00:00:00:ff dev eth0 nud permanent", w.namespace(f), w.host(t))
}

func (w *network) heal() {
	for i := range size {
		if w.cutter == "nft" {
			w.must("ip netns exec %s nft flush chain inet cut in", w.namespace(i))
			continue
		}
		w.must("ip -n %s neigh flush nud permanent dev eth0", w.namespace(i))
	}
}

// TestCutBetweenNamespaces_extended drops all packets between the leader and the other nodes, including
// gossip. The other two must keep answering, and the leader must come back.
func TestCutBetweenNamespaces_extended(t *testing.T) {
	onVSRFirst(t, func(t *testing.T, engine string) {
		w := newNetwork(t)
		o := options{engine: engine, gossip: "local", snapshotEntries: 1000}
		for i := range size {
			o.hosts = append(o.hosts, w.host(i))
			o.prefix = append(o.prefix, []string{"ip", "netns", "exec", w.namespace(i)})
		}
		c := startAgents(t, o)
		for i, n := range c.nodes {
			w.of[n] = i
		}
		l := startLoad(t, c.addresses())
		l.more(100)
		leader := c.leader()
		for _, n := range c.others(leader) {
			w.cut(leader, n)
			w.cut(n, leader)
		}
		time.Sleep(either(1500*time.Millisecond, 8*time.Second)) // part of the fault: TCP retransmits ever more slowly
		l.more(60)
		w.heal()
		l.more(30)
		c.settled()
		c.conclude(l)
	})
}
