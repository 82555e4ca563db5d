//go:build unix

package suite

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/internal/base/certs"
)

// rotation replaces the CA and all certificates under a running client. Each restart of the node forces new connections.
func rotation(t *testing.T, c *cluster) {
	dir := t.TempDir()
	pair := func(name string) certs.Pair {
		return certs.Pair{Cert: filepath.Join(dir, name+".pem"), Key: filepath.Join(dir, name+".key")}
	}
	ca, node, own, fresh := pair("ca"), pair("n1"), pair("own"), pair("fresh")
	asNode, asClient := certs.Identity{Role: certs.RoleNode, Name: "n1"}, certs.Identity{Role: certs.RoleClient, Name: "shop"}
	install := func(as certs.Pair, created error) {
		check(t, created)
		check(t, os.Rename(fresh.Cert, as.Cert))
		check(t, os.Rename(fresh.Key, as.Key))
	}
	replaceAll := func() {
		install(ca, certs.CreateCA(fresh, certs.CAOptions{}))
		install(node, certs.CreateLeaf(ca, fresh, certs.LeafOptions{Identity: asNode}))
		install(own, certs.CreateLeaf(ca, fresh, certs.LeafOptions{Identity: asClient}))
	}
	replaceAll()
	source, err := certs.Load(certs.Files{CA: ca.Cert}, nil)
	check(t, err)
	c = c.start(t, 1, fmt.Sprintf("tls {\n ca_file = %q\n cert_file = %q\n key_file = %q\n}", ca.Cert, node.Cert, node.Key), source.Client())
	n, token, config := c.Nodes[0], filepath.Join(dir, "token"), filepath.Join(dir, "token.hcl")
	admin := func(args ...string) {
		args = append(args, "--addr", n.ClientAddr(), "--ca-file", ca.Cert, "--token-file", token, "--timeout", "2m")
		if out, err := exec.Command(c.binary, args...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	restart := func() {
		n.Process().Kill()
		check(t, n.Start())
		admin("ready", "--wait")
	}
	check(t, os.WriteFile(token, []byte("a-token-for-this-test-0123456789abcdef"), 0o600))
	check(t, os.WriteFile(config, fmt.Appendf(nil, "client { token_file = %q }\n", token), 0o600))
	n.AddConfig(config)
	restart()
	admin("access", "add", "shop", "--certificate", "shop", "--write", "kv")
	d := startDriver(t, c.command, settings{Addresses: []string{c.relays[n].addr}, CA: ca.Cert, Cert: own.Cert, Key: own.Key})
	d.do(request{Op: "put", Key: "k", Value: "at first"})

	replaceAll()
	restart()
	d.do(request{Op: "put", Key: "k", Value: "with the new files"})
	d.do(request{Op: "watch", Name: "w", Key: "k"}) // in Go, this has a connection of its own
	equal(t, "the watched key", d.next("w").Key, "k")

	install(certs.Pair{Cert: own.Cert, Key: pair("late").Key}, certs.CreateLeaf(ca, fresh, certs.LeafOptions{Identity: asClient}))
	restart()
	d.do(request{Op: "put", Key: "k", Value: "while the key does not match"})

	install(node, certs.CreateLeaf(ca, fresh, certs.LeafOptions{Identity: asNode, DNS: []string{"another.example"}}))
	c.mend() // the next connection meets a valid certificate for another host
	d.fails(request{Op: "get", Key: "k", Timeout: 1}, "", "no")
}
