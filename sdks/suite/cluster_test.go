//go:build unix

package suite

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// A subject is a client and the nodes that it is tested with.
type subject struct {
	command        []string
	binary, engine string
	released       bool // the nodes are of a release, and get only the group "kv"
}

// A cluster has the groups "kv" and "desk". Clients under test reach each node through a relay.
type cluster struct {
	subject
	*dev.Cluster
	relays map[*dev.Node]*relay
	// witness goes past the relays. It says what has really happened.
	witness *client.Client
}

// start adds "more" to each node's configuration, with its name for $NODE. If that turns TLS on, it needs the settings of a client.
func (s subject) start(t testing.TB, nodes int, more string, secure *tls.Config) *cluster {
	dir, err := shorttemp.Mkdir("suite")
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	self, err := os.Executable()
	check(t, err)
	sum, err := filehash.SHA256(self)
	check(t, err)
	blocks := fmt.Sprintf("plugin \"desk\" {\n path = %q\n sha256 = %q\n args = [\"desk\"]\n}\n", self, sum)
	for _, g := range [][2]string{{"kv", "builtin:kv"}, {"desk", "plugin:desk"}} {
		blocks += fmt.Sprintf("group %q {\n engine = %q\n machine = %q\n replicas = %d\n on_crash = \"skip\"\n}\n", g[0], s.engine, g[1], nodes)
	}
	if s.released {
		blocks = fmt.Sprintf("group \"kv\" {\n engine = %q\n machine = \"builtin:kv\"\n replicas = %d\n}\n", s.engine, nodes)
	}
	c := &cluster{subject: s, relays: map[*dev.Node]*relay{}}
	c.Cluster, err = dev.NewCluster(dev.ClusterConfig{Binary: s.binary, Dir: dir, Nodes: nodes, Blocks: blocks, AnyPorts: true, Faults: true, TLS: secure})
	check(t, err)
	t.Cleanup(func() {
		c.Kill()
		for _, n := range c.Nodes {
			check(t, dev.PanicIn(n.Log))
		}
	})
	cfg, behind := client.Config{TLS: secure}, map[string]string{}
	for _, n := range c.Nodes {
		r := startRelay(t, n.ClientAddr())
		c.relays[n], behind[r.addr], cfg.Addresses = r, n.ClientAddr(), append(cfg.Addresses, r.addr)
		for i, text := range []string{fmt.Sprintf("client { advertise = %q }", r.addr), strings.ReplaceAll(more, "$NODE", n.Name)} {
			file := filepath.Join(n.Dir, fmt.Sprintf("more%d.hcl", i))
			check(t, os.WriteFile(file, []byte(text+"\n"), 0o600))
			n.AddConfig(file)
		}
	}
	cfg.Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, behind[addr])
	}
	check(t, c.Start(eventually.Context(t)))
	c.witness, err = client.New(cfg)
	check(t, err)
	t.Cleanup(func() { c.witness.Close() })
	return c
}

// connect starts a client that is given the addresses of some nodes, or else of all.
func (c *cluster) connect(t *testing.T, nodes ...*dev.Node) *driver {
	return startDriver(t, c.command, settings{Addresses: c.relayAddresses(nodes...)})
}

// connectPatiently starts a client that never gives up on a slow node. After an attempt that it has given up, a
// client must report even a refusal as "maybe", and a busy computer could cause that during a long upload.
func (c *cluster) connectPatiently(t *testing.T) *driver {
	return startDriver(t, c.command, settings{Addresses: c.relayAddresses(), DeadAfter: eventually.Patience.Seconds()})
}

func (c *cluster) relayAddresses(nodes ...*dev.Node) (all []string) {
	for n, r := range c.relays {
		if len(nodes) == 0 || slices.Contains(nodes, n) {
			all = append(all, r.addr)
		}
	}
	return all
}

// roles waits until all replicas of a group work.
func (c *cluster) roles(t testing.TB, group string) (leader, follower *dev.Node) {
	status, err := c.AwaitGroup(eventually.Context(t), group, dev.AllRunning(len(c.Nodes)))
	check(t, err)
	leader, err = c.Leader(status)
	check(t, err)
	return leader, c.Nodes[(slices.Index(c.Nodes, leader)+1)%len(c.Nodes)]
}

// killLeader kills a group's leader until the end of the test.
func (c *cluster) killLeader(t *testing.T, group string) {
	leader, _ := c.roles(t, group)
	leader.Process().Kill()
	t.Cleanup(func() { check(t, leader.Start()) })
}

func (c *cluster) value(t *testing.T, key string) string {
	item, _, _, err := c.witness.Group("kv").KV().Get(eventually.Context(t), key, client.ReadOptions{})
	check(t, err)
	return string(item.Value)
}

// mute makes the relays lose all answers, from the first request on that contains the text.
func (c *cluster) mute(text string) {
	for _, r := range c.relays {
		r.lost.Store(false)
		r.muteAt.Store(&text)
	}
}

// hasLost reports whether a relay has lost an answer since mute.
func (c *cluster) hasLost() bool {
	for _, r := range c.relays {
		if r.lost.Load() {
			return true
		}
	}
	return false
}

// cutOff ends the connections of the clients under test, until mend.
func (c *cluster) cutOff() {
	for _, r := range c.relays {
		r.lead("")
	}
}

// mend ends the relays' faults, and their connections.
func (c *cluster) mend() {
	for n, r := range c.relays {
		r.lead(n.ClientAddr())
	}
}

// A relay passes TCP connections on.
type relay struct {
	addr   string
	muteAt atomic.Pointer[string]
	lost   atomic.Bool
	// sawText is set when a client sends the text.
	text    atomic.Pointer[string]
	sawText atomic.Bool
	// session is the last one that a client has named: see noteSession.
	session atomic.Pointer[client.SessionID]

	mu     sync.Mutex
	target string
	conns  []net.Conn // since the last call of lead
}

func startRelay(t testing.TB, target string) *relay {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	r := &relay{addr: l.Addr().String(), target: target}
	t.Cleanup(func() { l.Close(); r.lead("") })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go r.pass(conn)
		}
	}()
	return r
}

// lead ends all connections, and passes new ones to another address; "" for none.
func (r *relay) lead(target string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, conn := range r.conns {
		conn.Close()
	}
	r.target, r.conns = target, nil
	r.muteAt.Store(nil)
}

func (r *relay) used() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.conns) > 0
}

func (r *relay) pass(conn net.Conn) {
	defer conn.Close()
	r.mu.Lock()
	target := r.target
	r.conns = append(r.conns, conn)
	r.mu.Unlock()
	node, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	var muted atomic.Bool
	go func() {
		defer node.Close()
		_, _ = io.Copy(writer(func(b []byte) (int, error) {
			if text := r.muteAt.Load(); text != nil && bytes.Contains(b, []byte(*text)) {
				muted.Store(true)
			}
			if text := r.text.Load(); text != nil && bytes.Contains(b, []byte(*text)) {
				r.sawText.Store(true)
			}
			r.noteSession(b)
			return node.Write(b)
		}), conn)
	}()
	_, _ = io.Copy(writer(func(b []byte) (int, error) {
		if muted.Load() {
			r.lost.Store(true)
			return len(b), nil
		}
		return conn.Write(b)
	}), node)
}

type writer func([]byte) (int, error)

func (w writer) Write(b []byte) (int, error) { return w(b) }
