package cli

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

// nodeInMemory starts a server with one node in memory, and returns its address.
func nodeInMemory(t *testing.T, c *tls.Config) string {
	t.Helper()
	cluster := servertest.New(t, 1)
	s, err := server.New(server.Config{Service: cluster.Node(0), TLS: c, AdminToken: "right"})
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cluster.Node(0).SetClientAddr(l.Addr().String())
	served := make(chan error, 1)
	go func() { served <- s.Serve(l) }()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), eventually.Patience)
		defer cancel()
		if err := s.Close(ctx); err != nil {
			t.Error(err)
		}
		<-served
	})
	return l.Addr().String()
}

// closedPort returns an address at which nothing listens. The port was opened and closed again, and
// stays reserved, so no other test takes it.
func closedPort(t *testing.T) string {
	t.Helper()
	port, err := dev.Port(0, map[int]bool{})
	if err != nil {
		t.Fatal(err)
	}
	return dev.Loopback(port)
}

// diarchy runs a command line as main does, but in the test's process. That saves time: the
// tests run hundreds of commands, and most of these take less time than starting the
// program. The scripts in testdata/script run the program itself.
func diarchy(t *testing.T, args ...string) (out string, code int) {
	t.Helper()
	var said bytes.Buffer
	code = run(args, stdio{in: strings.NewReader(""), out: &said, err: &said})
	return said.String(), code
}

func must(t *testing.T, args ...string) string {
	t.Helper()
	out, code := diarchy(t, args...)
	if code != 0 {
		t.Fatalf("diarchy %v exited with %d:\n%s", args, code, out)
	}
	return out
}

// certificates creates a certificate authority and a node's certificate, with the
// commands that the documentation shows.
func certificates(t *testing.T, name string) (ca string, node *tls.Config) {
	t.Helper()
	dir := t.TempDir()
	for _, line := range []string{"tls ca create --dir " + dir, "tls cert create " + name + " --dir " + dir} {
		if out, code := diarchy(t, strings.Fields(line)...); code != 0 {
			t.Fatalf("%s: %s", line, out)
		}
	}
	ca = filepath.Join(dir, "ca.pem")
	source, err := certs.LoadNode(certs.Files{CA: ca, Cert: filepath.Join(dir, name+".pem"), Key: filepath.Join(dir, name+"-key.pem")}, name, nil)
	if err != nil {
		t.Fatal(err)
	}
	return ca, source.Server()
}

// If the node's address and the TLS settings do not match, the error names the flag to
// change.
func TestErrorNamesTheFlagToChange(t *testing.T) {
	ca, settings := certificates(t, "n1")
	other, _ := certificates(t, "n2")
	secure, plain := nodeInMemory(t, settings), nodeInMemory(t, nil)
	t.Setenv("DIARCHY_TOKEN", "right")
	dead := closedPort(t)
	for _, row := range []struct {
		line string
		code int
		want string
	}{
		{"group list --addr " + secure + " --ca-file " + ca, 0, servertest.GroupName},
		{"group list --addr https://" + secure + " --ca-file " + ca, 0, servertest.GroupName},
		{"group list --addr https://" + secure + "/ --ca-file " + ca, 0, servertest.GroupName},
		{"group list --addr http://" + plain, 0, servertest.GroupName},
		{"kv put a b -g g --addr " + secure, 1, "speaks TLS, and this client is not set to; name the certificate authority that signed it (ca.pem) with --ca-file"},
		{"kv put a b -g g --addr https://" + secure, 1, "authority that this client does not trust; name this cluster's certificate authority (ca.pem) with --ca-file"},
		{"kv put a b -g g --addr " + secure + " --ca-file " + other, 1, "authority that this client does not trust"},
		{"kv put a b -g g --addr https://" + plain, 1, "does not speak TLS, and this client is set to; leave out https://"},
		{"kv put a b -g g --addr http://" + secure + " --ca-file " + ca, 2, "leave one of them out"},
		{"kv put a b -g g --addr ftp://" + plain, 2, "expected HOST:PORT"},
		{"kv put a b -g g --addr " + plain + "/path", 2, "expected HOST:PORT"},
		{"kv put a b -g g --addr " + dead, 1, "no connection to " + dead + ": connect: connection refused; start a node"},
	} {
		if out, code := diarchy(t, strings.Fields(row.line)...); code != row.code || !strings.Contains(out, row.want) {
			t.Errorf("%s: %d, expected %d and %q:\n%s", row.line, code, row.code, row.want, out)
		}
	}
	t.Setenv("DIARCHY_TOKEN", "wrong")
	if out, code := diarchy(t, "group", "list", "--addr", plain); code != 1 || !strings.Contains(out, "--token-file") {
		t.Errorf("a wrong token: %d, %s", code, out)
	}
}

func TestOverriddenTokenFileIsNamed(t *testing.T) {
	t.Setenv("DIARCHY_ADDR", nodeInMemory(t, nil))
	file := write(t, filepath.Join(t.TempDir(), "token"), "right\n")
	t.Setenv("DIARCHY_TOKEN_FILE", file)
	t.Setenv("DIARCHY_TOKEN", "of another cluster")
	out, code := diarchy(t, "group", "list")
	if warning, failure, _ := strings.Cut(out, "Error:"); code != 1 || !strings.Contains(warning, "using DIARCHY_TOKEN\n") ||
		!strings.Contains(failure, "came from DIARCHY_TOKEN,") || strings.Contains(failure, "revoked") {
		t.Errorf("exit code %d:\n%s", code, out)
	}
	out = must(t, "group", "list", "--token-file", file)
	t.Setenv("DIARCHY_TOKEN", "right")
	if out += must(t, "group", "list"); strings.Contains(out, "warning") {
		t.Errorf("a warning about the flag, or about equal tokens:\n%s", out)
	}
}

// Shell completion offers the existing groups, nodes and machines for each argument.
func TestShellCompletion(t *testing.T) {
	t.Setenv("DIARCHY_TOKEN", "right")
	t.Setenv("DIARCHY_ADDR", nodeInMemory(t, nil))
	const none = ":4\n" // no suggestions, and no file names
	for line, want := range map[string]string{
		"group status |":  servertest.GroupName,
		"group status x|": none,
		"group status " + servertest.GroupName + " |":     none,
		"group transfer " + servertest.GroupName + " |":   "n1",
		"group replace " + servertest.GroupName + " n1 |": "n1",
		"force-leave |":                                      "n1",
		"kv get k -g |":                                      servertest.GroupName,
		"group create g --machine |":                         "builtin:kv",
		"group create g --node |":                            "n1",
		"group destroy g --confirm |":                        servertest.GroupName,
		"group snapshot save " + servertest.GroupName + " |": ":0\n", // the shell completes file names
		"propose |":                                          servertest.GroupName,
	} {
		words := strings.Split("__complete "+strings.TrimSuffix(line, "|"), " ")
		eventually.NoError(t, line, func() error { // completion offers nothing if the node is slow
			out, code := diarchy(t, words...)
			if code != 0 || !strings.HasPrefix(out, want) {
				return fmt.Errorf("%d, expected %q first:\n%s", code, want, out)
			}
			return nil
		})
	}
	t.Setenv("DIARCHY_ADDR", closedPort(t))
	if out, code := diarchy(t, "__complete", "group", "status", ""); code != 0 || !strings.HasPrefix(out, none) {
		t.Errorf("without a node: %d, %s", code, out)
	}
}

func TestAnswersThatAreJSON(t *testing.T) {
	for in, want := range map[string]string{
		`{"total": 3}`: `{"json":{"total":3},"value":"eyJ0b3RhbCI6IDN9"}`, "12": `{"json":12,"value":"MTI="}`,
		"hello": `{"value":"aGVsbG8="}`, "": `{"value":""}`, "\xff": `{"value":"/w=="}`,
	} {
		var b bytes.Buffer
		printJSON(&b, withValue([]byte(in), map[string]any{}))
		if got := strings.Join(strings.Fields(b.String()), ""); got != want {
			t.Errorf("%q became %s, expected %s", in, got, want)
		}
	}
}

func TestVersionFlag(t *testing.T) {
	flag, code := diarchy(t, "--version")
	if word, _ := diarchy(t, "version"); code != 0 || flag != word || !strings.Contains(flag, release.This().Version) {
		t.Errorf("--version: %d, %q; version: %q", code, flag, word)
	}
}
