//go:build unix

package cli

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// The leader's process is stopped with SIGSTOP while clients write over TLS. The clients
// must continue at the next leader, and a new client must be able to write too. When the
// old leader's process continues, no write may be lost or executed twice.
func TestSilentLeader_extended(t *testing.T) { onEachEngine(t, silentLeader) }

func silentLeader(t *testing.T, engine string) {
	// This time limit is much longer than a write takes. It is shorter than the 15 s after
	// which connections without any traffic end by themselves, because clients must not wait
	// for that.
	const soon = 10 * time.Second
	cl, ca := secureAgents(t, engine)
	source, err := certs.Load(certs.Files{CA: ca}, nil)
	if err != nil {
		t.Fatal(err)
	}
	to := func(nodes ...*dev.Node) *client.Group {
		cfg := client.Config{TLS: source.Client()}
		for _, n := range nodes {
			cfg.Addresses = append(cfg.Addresses, n.ClientAddr())
		}
		c, err := client.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		return c.Group("orders")
	}
	everyone := to(cl.Nodes...)
	eventually.True(t, "three replicas run", func() bool {
		s, err := everyone.Status(t.Context())
		return err == nil && s.GetLeader() != "" && dev.AllRunning(3)(s) == nil
	})
	l := startLoad(t, everyone)
	l.each(t)
	var s *pb.GroupStatusResponse
	var victim *dev.Node
	eventually.NoError(t, "the group has a leader", func() (err error) {
		if s, err = everyone.Status(t.Context()); err == nil {
			victim, err = cl.Leader(s)
		}
		return err
	})
	left := cl.Nodes[0]
	if left == victim {
		left = cl.Nodes[1]
	}
	one := to(left)
	if err := victim.Process().Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	stopped := time.Now()
	eventually.True(t, "another node leads", func() bool {
		now, err := one.LocalStatus(t.Context())
		return err == nil && now.GetLeader() != "" && now.GetLeader() != s.GetLeader()
	})
	elected := time.Now()
	l.each(t)
	flight := time.Since(elected)
	began := time.Now()
	must(t, "kv", "put", "new", "1", "--group", "orders", "--addr", left.ClientAddr(), "--ca-file", ca, "--timeout", soon.String())
	t.Logf("%s: the next leader after %s; each writer continued %s later; a new command line took %s",
		engine, elected.Sub(stopped).Round(time.Millisecond), flight.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
	if err := victim.Process().Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	back, last := to(victim), l.last()
	eventually.True(t, "the old leader has caught up", func() bool {
		now, err := back.LocalStatus(t.Context())
		return err == nil && now.GetTerm() > s.GetTerm() && now.GetReplicas()[0].GetNumber() >= last // it may even lead again
	})
	l.verify(t, everyone)
}

// secureAgents starts three nodes that use TLS, and returns the path of their
// certificate authority.
func secureAgents(t *testing.T, engine string) (cl *dev.Cluster, ca string) {
	t.Helper()
	dir := tempHere(t)
	ca = dir + "/ca.pem"
	must(t, "tls", "ca", "create", "--dir", dir)
	cl = newAgents(t, dev.ClusterConfig{Binary: binary, Dir: dir, Nodes: 3, AnyPorts: true, BlocksOf: func(i int) string {
		return ordersGroup(engine) + tlsBlock(t, dir, i)
	}})
	for _, n := range cl.Nodes {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	return cl, ca
}

// tlsBlock creates the certificate of a node, counted from 0, and returns its settings.
func tlsBlock(t *testing.T, dir string, node int) string {
	t.Helper()
	name := fmt.Sprintf("n%d", node+1)
	must(t, "tls", "cert", "create", name, "--dir", dir)
	return fmt.Sprintf("tls {\n ca_file = %q\n cert_file = %q\n key_file = %q\n}\n", dir+"/ca.pem", dir+"/"+name+".pem", dir+"/"+name+"-key.pem")
}

// The method "each" waits until every writer has received two more answers. The second answer
// certainly belongs to a write that began after this call.
func (l *load) each(t *testing.T) {
	t.Helper()
	count := func() (by [loadWriters]int) {
		l.mu.Lock()
		defer l.mu.Unlock()
		for key := range l.acked {
			var w int
			_, _ = fmt.Sscanf(strings.TrimPrefix(key, "w"), "%d", &w)
			by[w]++
		}
		return by
	}
	before := count()
	eventually.True(t, "every writer continues", func() bool {
		for w, n := range count() {
			if n < before[w]+2 {
				return false
			}
		}
		return true
	})
}

// last returns the number of the newest acknowledged command.
func (l *load) last() (number uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, n := range l.acked {
		number = max(number, n)
	}
	return number
}
