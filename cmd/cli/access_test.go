//go:build unix

package cli

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// agentsWithTokens starts three nodes with TLS, encrypted gossip and both token files. The
// returned directory contains ca.pem and the token files "admin" and "reader".
func agentsWithTokens(t *testing.T) (cl *dev.Cluster, dir string) {
	t.Helper()
	dir = tempHere(t)
	must(t, "tls", "ca", "create", "--dir", dir)
	write(t, dir+"/gossip.key", must(t, "keygen"))
	write(t, dir+"/admin", "first-admin")
	write(t, dir+"/reader", "first-reader")
	cl = newAgents(t, dev.ClusterConfig{
		Binary: binary, Dir: dir, Nodes: 3, OwnTimeouts: true, AnyPorts: true,
		BlocksOf: func(i int) string {
			return steady + ordersGroup("raft") + tlsBlock(t, dir, i)
		},
	})
	for _, n := range cl.Nodes {
		more := fmt.Sprintf("gossip { encrypt_file = %q }\nclient {\n token_file = %q\n readonly_token_file = %q\n}\n", dir+"/gossip.key", dir+"/admin", dir+"/reader")
		n.AddConfig(write(t, n.Dir+"/zz.hcl", more))
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	return cl, dir
}

// TestAccess_extended follows docs/operating/access-control.md.
func TestAccess_extended(t *testing.T) {
	t.Parallel()
	cl, dir := agentsWithTokens(t)
	on := func(n *dev.Node, who string, args ...string) (string, int) {
		t.Helper()
		args = append(args, "--addr", n.ClientAddr(), "--ca-file", dir+"/ca.pem")
		if who != "" {
			args = append(args, "--token-file", dir+"/"+who)
		}
		return diarchy(t, args...)
	}
	want := func(n *dev.Node, who, line string, code int, text string) {
		t.Helper()
		if out, got := on(n, who, strings.Fields(line)...); got != code || !strings.Contains(out, text) {
			t.Errorf("%s on %s by %s: exit code %d, expected %d and %q:\n%s", line, n.Name, who, got, code, text, out)
		}
	}
	first, second, third := cl.Nodes[0], cl.Nodes[1], cl.Nodes[2]
	eventually.True(t, "the rules are stored", func() bool {
		_ = os.Remove(dir + "/billing")
		_, code := on(first, "admin", "access", "add", "billing", "--history", "orders", "--write", "orders:invoices/", "--save", dir+"/billing")
		return code == 0
	})
	eventually.True(t, "another node accepts the token", func() bool {
		_, code := on(second, "billing", "kv", "put", "invoices/1", "paid", "--group", "orders")
		return code == 0
	})
	want(second, "billing", "kv put users/1 x --group orders", 1, "right to write")
	want(second, "billing", "kv get users/1 --group orders", 1, `"users/1" is not there`)
	want(second, "billing", "members", 1, "right to read the cluster")
	want(second, "billing", "access add eve --admin *", 1, "right to administer the cluster")
	want(second, "reader", "access list", 0, "orders:invoices/")
	want(second, "admin", "access add stock --read orders --save "+dir+"/stock", 0, "wrote the token")
	want(second, "admin", "access add billing-2 --replaces billing --read orders --rate-limit 7", 0, "")
	want(second, "admin", "access list", 0, "7/s")
	want(second, "admin", "access change billing-2 --rate-limit 9", 0, "the new rate limit")
	want(second, "admin", "access list -o json", 0, `"owner": "billing"`)
	want(second, "stock", "group export orders -", 1, "add --history")
	want(second, "billing", "group snapshot save orders "+dir+"/orders.backup", 0, "is in")
	want(second, "admin", "backup restore "+dir+"/none --access --no-access", 2, "either")
	want(second, "admin", "backup restore "+dir+"/none --access --group orders", 2, "needs the group system")
	want(second, "admin", "access add shop --command orders", 2, "has no names")
	want(second, "admin", "access add shop --consume orders:", 2, "has no names")
	want(second, "admin", "access add shop --command orders:buy,cancel --consume orders --save "+dir+"/shop", 0, "wrote the token")
	want(second, "admin", "access list", 0, "orders:buy,cancel")
	want(second, "shop", "kv put buy x --group orders", 1, "does not declare typed calls")
	must(t, "tls", "cert", "create", "ann", "--role", "client", "--dir", dir)
	want(second, "admin", "access add ann --certificate ann --read *", 0, "client/ann")
	want(second, "", "members --cert-file "+dir+"/ann.pem --key-file "+dir+"/ann-key.pem", 0, "n3")

	ended := tailOf(t, third, dir, "billing")
	want(first, "admin", "access remove billing", 0, "is removed")
	if err := <-ended; client.CodeOf(err) != "unauthenticated" {
		t.Errorf("the tail of the removed token ended with %v", err)
	}
	want(first, "admin", "access remove billing", 2, "there is no access")
	for _, n := range cl.Nodes {
		_ = n.Process().Signal(syscall.SIGTERM)
		eventually.True(t, n.Name+" has stopped", n.Ended)
	}
	for _, n := range cl.Nodes {
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	for _, n := range cl.Nodes {
		eventually.True(t, n.Name+" knows the rules after its restart", func() bool {
			_, code := on(n, "stock", "kv", "get", "invoices/1", "--group", "orders")
			return code == 0
		})
		eventually.True(t, n.Name+" calls the removed token invalid", func() bool {
			out, code := on(n, "billing", "kv", "get", "invoices/1", "--group", "orders")
			isFinal := strings.Contains(out, "token is needed")
			if code != 1 || !isFinal && !strings.Contains(out, "current access rules yet") {
				t.Fatalf("the removed token on %s: exit code %d:\n%s", n.Name, code, out)
			}
			return isFinal
		})
	}
	if log := readAll(t, first.DataDir+"/audit.log"); !strings.Contains(log, `"what":"RemoveAccess","request":{"name":"billing"},"result":"done"`) {
		t.Errorf("the audit log of %s:\n%s", first.Name, log)
	}
	noSecrets(t, cl, readAll(t, dir+"/billing"), readAll(t, dir+"/stock"), "first-admin")
}

// tailOf subscribes to a group's commands with a token. The returned channel gets the error
// that ends the subscription.
func tailOf(t *testing.T, n *dev.Node, dir, who string) <-chan error {
	t.Helper()
	source, err := certs.Load(certs.Files{CA: dir + "/ca.pem"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.New(client.Config{Addresses: []string{n.ClientAddr()}, Token: strings.TrimSpace(readAll(t, dir+"/"+who)), TLS: source.Client()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	ctx := eventually.Context(t)
	began, ended := make(chan struct{}), make(chan error, 1)
	go func() {
		for e, err := range c.Group("orders").Tail(ctx, 1) {
			if err != nil {
				ended <- err
				return
			}
			if e.Number == 1 {
				close(began)
			}
		}
	}()
	select {
	case <-began:
	case err := <-ended:
		t.Fatal(err)
	}
	return ended
}

// noSecrets fails the test if a token is in any file or log of the nodes.
func noSecrets(t *testing.T, cl *dev.Cluster, tokens ...string) {
	t.Helper()
	for _, n := range cl.Nodes {
		err := filepath.WalkDir(n.Dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || !d.Type().IsRegular() {
				return err
			}
			text := readAll(t, path)
			for _, token := range tokens {
				if strings.Contains(text, strings.TrimSpace(token)) {
					t.Errorf("%s contains a token", path)
				}
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
	}
}
