//go:build unix

package cli

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// The bundle has every file that its index lists, from every node. Only errors.txt may be
// missing. The bundle contains none of the secrets and data that this test puts into the
// cluster.
func TestDebugBundle_extended(t *testing.T) {
	t.Parallel()
	const token, key, value, environment = "planted-token-0123456789abcdef", "planted-key", "planted-value", "planted-password"
	dir := t.TempDir()
	file := filepath.Join(dir, "token")
	if err := os.WriteFile(file, []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	sum, err := filehash.SHA256(binary)
	if err != nil {
		t.Fatal(err)
	}
	blocks := "group \"orders\" {\n machine = \"builtin:kv\"\n replicas = 2\n}\nplugin \"unused\" {\n path = " + dev.Quote(binary) + "\n sha256 = \"" + sum + "\"\n env = { PASSWORD = \"" + environment + "\" }\n args = [\"" + environment + "\"]\n}\n"
	more := filepath.Join(dir, "more.hcl")
	if err := os.WriteFile(more, []byte("client { token_file = "+dev.Quote(file)+" }\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cl := newAgents(t, dev.ClusterConfig{Binary: binary, Dir: tempHere(t), Nodes: 2, Blocks: blocks, AnyPorts: true})
	for _, n := range cl.Nodes {
		n.AddConfig(more)
		if err := n.Start(); err != nil {
			t.Fatal(err)
		}
	}
	at := []string{"--addr", cl.Nodes[0].ClientAddr(), "--token-file", file}
	ctx := eventually.Context(t)
	for out, code := "", 1; code != 0; out, code = diarchy(t, append([]string{"kv", "put", key, value, "-g", "orders"}, at...)...) {
		if ctx.Err() != nil {
			t.Fatal(out)
		}
	}
	bundle := filepath.Join(dir, "bundle.tar.gz")
	must(t, append([]string{"debug", bundle, "--seconds", "0"}, at...)...)
	if out, code := diarchy(t, "debug", filepath.Join(dir, "refused.tar.gz"), "--addr", cl.Nodes[0].ClientAddr()); code == 0 {
		t.Errorf("a bundle without a token:\n%s", out)
	}
	piped := write(t, filepath.Join(dir, "piped.tar.gz"), must(t, append([]string{"debug", "-", "--seconds", "0"}, at...)...))
	if len(unpack(t, piped)["bundle/n2/status.json"]) == 0 {
		t.Error("the bundle on standard output lacks the status of n2")
	}
	files := unpack(t, bundle)
	index := string(files["bundle/index.txt"])
	for _, line := range strings.Split(index, "\n") {
		name, isFile := strings.CutPrefix(line, "  ")
		if name, _, _ = strings.Cut(name, " "); !isFile || name == "errors.txt" {
			continue
		}
		for _, node := range []string{"n1", "n2"} {
			if len(files["bundle/"+node+"/"+name]) == 0 {
				t.Errorf("%s of %s is missing or empty", name, node)
			}
		}
	}
	if !strings.Contains(index, "n1: answered") || !strings.Contains(index, "n2: answered") {
		t.Errorf("the index is\n%s", index)
	}
	for name, b := range files {
		for _, secret := range []string{token, key, value, environment} {
			if bytes.Contains(b, []byte(secret)) {
				t.Errorf("%s contains %q", name, secret)
			}
		}
	}
}

// If a node refuses to give its part, the operator sees the node's reason.
func TestDebugTellsWhyANodeRefuses(t *testing.T) {
	stranger := &target{token: "wrong"}
	_, err := (debugFetcher{target: stranger, tries: 1}).fetchAt(t.Context(), nodeInMemory(t, nil), "")
	if err == nil || !strings.Contains(err.Error(), "token") {
		t.Errorf("expected the reason of the refusal: %v", err)
	}
}

// The addresses of the nodes come from the cluster.
func TestDebugSendsNoTokenBeyondLoopback(t *testing.T) {
	for _, trusts := range []bool{false, true} {
		dialled := false
		with := &target{token: "secret", trustsNetwork: trusts, dial: func(context.Context, string, string) (net.Conn, error) {
			dialled = true
			return nil, net.ErrClosed
		}}
		if _, err := (debugFetcher{target: with, tries: 1}).fetchAt(t.Context(), "192.0.2.1:7960", ""); dialled != trusts {
			t.Errorf("with http://: %t; connected: %t; %v", trusts, dialled, err)
		}
	}
}

func TestDebugLeavesOutANodeOfAnotherCluster(t *testing.T) {
	nodes := []*pb.NodeInfo{{Name: "n1", Self: true, Cluster: "11111111-1111-1111-1111-111111111111"}, {Name: "n2", ClientAddr: nodeInMemory(t, nil)}}
	if err := new(target).debugParts(t.Context(), nodes, 0)[1].err; client.CodeOf(err) != pb.CodeOtherCluster {
		t.Errorf("the part of n2: %v", err)
	}
}

// unpack returns the files of a bundle. It also decompresses the profiles in it.
func unpack(t *testing.T, path string) map[string][]byte {
	t.Helper()
	open := func(r io.Reader) io.Reader {
		z, err := gzip.NewReader(r)
		if err != nil {
			t.Fatal(err)
		}
		return z
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	files := map[string][]byte{}
	for in := tar.NewReader(open(f)); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}
		r := io.Reader(in)
		if strings.HasSuffix(h.Name, ".pprof") {
			r = open(in)
		}
		if files[h.Name], err = io.ReadAll(r); err != nil {
			t.Fatal(err)
		}
	}
}
