//go:build unix

package chaos

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// TestSecretsChange_long_procedure follows the procedures of docs/operating/rotate-secrets.md: it turns on the encryption
// of gossip, changes the gossip key, and replaces the certificate authority. Meanwhile nodes
// stop and start, and clients write. No client may see an error.
func TestSecretsChange_long_procedure(t *testing.T) {
	onVSRFirst(t, func(t *testing.T, engine string) {
		s := startSecured(t, engine)
		n1, n2, n3 := s.nodes[0], s.nodes[1], s.nodes[2]
		s.haveKeys("plain")

		// Turn on encryption.
		first, firstName := s.newKey()
		for _, n := range s.nodes {
			s.configureKeys(n, first, "plain")
			if n == n2 {
				s.restart(n)
			} else {
				s.signal(n, syscall.SIGHUP)
			}
		}
		s.haveKeys(firstName, "plain")
		for _, n := range s.nodes {
			s.giveKeys(n, first)
			s.signal(n, syscall.SIGHUP)
		}
		s.haveKeys(firstName)

		// Change the key. n3 is down meanwhile, and comes back with the old key only.
		second, secondName := s.newKey()
		s.stop(n3)
		s.giveKeys(n1, first, second)
		s.giveKeys(n2, first, second)
		s.more()
		s.start(n3)
		s.allAlive()
		s.restart(n1)
		s.giveKeys(n3, first, second)
		s.haveKeys(firstName, secondName)
		for _, n := range s.nodes {
			s.giveKeys(n, second)
		}
		s.haveKeys(secondName)
		s.restart(n2)
		s.allAlive()

		// Replace the authority.
		for _, n := range s.nodes {
			s.trust(n, "old", "new")
		}
		s.haveCertificates(2, "old")
		for _, n := range s.nodes {
			s.certify(n, "new")
		}
		s.haveCertificates(2, "new")
		for _, n := range s.nodes {
			s.trust(n, "new")
		}
		s.haveCertificates(1, "new")
		s.restart(n1)
		s.allAlive()
		s.more()
	})
}

// secured is a cluster with TLS and a client that writes all the time.
type secured struct {
	*agents
	dir    string
	writes atomic.Int64
}

func startSecured(t *testing.T, engine string) *secured {
	s := &secured{agents: &agents{t: t, tree: dev.NewTree(), of: map[*node]*agent{}}, dir: keptDir(t)}
	t.Cleanup(s.tree.Kill)
	s.prepare(t, s.dir, options{engine: engine, gossip: "local", blocks: func(name string) string {
		file := func(f string) string { return filepath.Join(s.dir, name, f) }
		return fmt.Sprintf("tls {\n ca_file = %q\n cert_file = %q\n key_file = %q\n}", file("ca.pem"), file("cert.pem"), file("key.pem"))
	}})
	for _, ca := range []string{"old", "new"} {
		s.diarchy("tls", "ca", "create", "--dir", s.make(ca))
	}
	s.replace(filepath.Join(s.dir, "clients.pem"), s.authorities("old", "new"))
	for _, n := range s.nodes {
		s.trust(n, "old")
		s.certify(n, "old")
		s.start(n)
	}
	s.write()
	s.more()
	s.allAlive()
	return s
}

func (s *secured) make(name string) string {
	dir := filepath.Join(s.dir, name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		s.t.Fatal(err)
	}
	return dir
}

// diarchy runs a command and returns what it prints.
func (s *secured) diarchy(args ...string) string {
	s.t.Helper()
	out, err := exec.Command(binary, args...).Output()
	if err != nil {
		s.t.Fatalf("diarchy %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// write lets a client write until the test ends. It fails the test at the first error.
func (s *secured) write() {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.authorities("old", "new")))
	c, err := client.New(client.Config{Addresses: s.addresses(), TLS: &tls.Config{RootCAs: roots}})
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	var writing sync.WaitGroup
	writing.Go(func() {
		for ctx.Err() == nil {
			one, cancel := context.WithTimeout(ctx, patience)
			_, err := c.Group(group).KV().Put(one, "key", []byte("value"), 0)
			cancel()
			if err == nil {
				s.writes.Add(1)
				if !*long {
					time.Sleep(5 * time.Millisecond) // the nodes and the other tests need the processor, too
				}
			} else if ctx.Err() == nil && s.writes.Load() > 0 { // before the first write, the group may not exist yet
				s.t.Errorf("after %d writes a client got: %v", s.writes.Load(), err)
				return
			}
		}
	})
	s.t.Cleanup(func() {
		stop()
		writing.Wait()
		_ = c.Close()
		s.t.Logf("%d writes without an error", s.writes.Load())
	})
}

// The method "more" waits until the client has made 20 further writes.
func (s *secured) more() {
	s.t.Helper()
	want := s.writes.Load() + 20
	eventually.True(s.t, "the client goes on writing", func() bool { return s.writes.Load() >= want })
}

// restart stops a node, lets the others work without it, and waits until it is back.
func (s *secured) restart(n *node) {
	s.t.Helper()
	s.stop(n)
	s.more()
	s.start(n)
	s.allAlive()
}

// replace replaces the content of a file atomically.
func (s *secured) replace(path, text string) {
	s.t.Helper()
	err := os.WriteFile(path+".new", []byte(text), 0o600)
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *secured) newKey() (key, name string) {
	key = strings.TrimSpace(s.diarchy("keygen"))
	b, err := discovery.ParseKey(key)
	if err != nil {
		s.t.Fatal(err)
	}
	return key, discovery.KeyName(b)
}

func (s *secured) giveKeys(n *node, keys ...string) {
	s.replace(filepath.Join(s.of[n].dir, "gossip.key"), strings.Join(keys, "\n"))
}

// configureKeys writes a node's key file, and adds the setting gossip.encrypt_file to its
// configuration.
func (s *secured) configureKeys(n *node, keys ...string) {
	s.t.Helper()
	s.giveKeys(n, keys...)
	path := filepath.Join(s.of[n].dir, "node.hcl")
	text, err := os.ReadFile(path)
	if err != nil {
		s.t.Fatal(err)
	}
	setting := fmt.Sprintf("gossip {\n encrypt_file = %q\n", filepath.Join(s.of[n].dir, "gossip.key"))
	s.replace(path, strings.Replace(string(text), "gossip {\n", setting, 1))
}

func (s *secured) authorities(names ...string) (text string) {
	for _, name := range names {
		b, err := os.ReadFile(filepath.Join(s.dir, name, "ca.pem"))
		if err != nil {
			s.t.Fatal(err)
		}
		text += string(b)
	}
	return text
}

func (s *secured) trust(n *node, names ...string) {
	s.replace(filepath.Join(s.of[n].dir, "ca.pem"), s.authorities(names...))
}

// certify gives a node a new certificate from an authority.
func (s *secured) certify(n *node, ca string) {
	s.t.Helper()
	s.diarchy("tls", "cert", "create", n.name, "--dir", filepath.Join(s.dir, ca))
	for from, to := range map[string]string{n.name + "-key.pem": "key.pem", n.name + ".pem": "cert.pem"} {
		if err := os.Rename(filepath.Join(s.dir, ca, from), filepath.Join(s.of[n].dir, to)); err != nil {
			s.t.Fatal(err)
		}
	}
}

// secretRow is one node in the output of 'diarchy keyring' or 'diarchy tls status'.
type secretRow struct {
	Name, Status, Authority string
	Keys, Trusted           []string
}

// everywhere runs a command on each node. It waits until every output lists all nodes as alive,
// and the given function returns true for each row.
func (s *secured) everywhere(what string, command []string, ok func(secretRow) bool) {
	s.t.Helper()
	for _, n := range s.nodes {
		eventually.NoError(s.t, fmt.Sprintf("%s, according to %s", what, n.name), func() error {
			out, err := exec.Command(binary, slices.Concat(command, []string{"-o", "json", "--addr", n.client, "--ca-file", filepath.Join(s.dir, "clients.pem")})...).CombinedOutput()
			var rows []secretRow
			if err == nil {
				err = json.Unmarshal(out, &rows)
			}
			if err != nil || len(rows) != size || slices.ContainsFunc(rows, func(r secretRow) bool { return r.Status != "alive" || !ok(r) }) {
				return fmt.Errorf("%v\n%s", err, out)
			}
			return nil
		})
	}
}

func (s *secured) allAlive() {
	s.t.Helper()
	s.everywhere("all nodes are alive", []string{"members"}, func(secretRow) bool { return true })
}

func (s *secured) haveKeys(names ...string) {
	s.t.Helper()
	s.everywhere(fmt.Sprintf("all nodes have the keys %v", names), []string{"keyring"}, func(r secretRow) bool { return slices.Equal(r.Keys, names) })
	s.more()
}

func (s *secured) haveCertificates(trusted int, signer string) {
	s.t.Helper()
	ca, _ := pem.Decode([]byte(s.authorities(signer)))
	name := fmt.Sprintf("%x", sha256.Sum256(ca.Bytes))[:8]
	s.everywhere(fmt.Sprintf("all nodes trust %d authorities and have certificates from the %s one", trusted, signer), []string{"tls", "status"}, func(r secretRow) bool {
		return len(r.Trusted) == trusted && r.Authority == name
	})
	s.more()
}
