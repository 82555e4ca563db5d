//go:build unix

// Package pythoncounter tests a state machine written in Python. The machine runs as a plugin, as
// it does on a node.
package pythoncounter

//test:norace its tests start processes, which the race detector does not watch

import (
	"bufio"
	"crypto/sha256"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	health "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

func needPython(t *testing.T) {
	t.Helper()
	if out, err := exec.Command("/usr/bin/python3", "-c", "import grpc, google.protobuf").CombinedOutput(); err != nil {
		t.Skipf("needs Debian's python3-grpcio and python3-protobuf: %v %s", err, out)
	}
}

// shortDir returns a directory with a short path for sockets. The paths of t.TempDir are too
// long.
func shortDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "py")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// factory returns a factory for a program in Python, with the checksums of all its
// files.
func factory(t *testing.T, program string) fsm.Factory {
	t.Helper()
	s := plugins.Spec{Name: "counter", Path: program, SHA256: sum(t, program), Files: map[string]string{}}
	for _, name := range []string{"diarchy.py", "fsm_pb2.py"} {
		s.Files[name] = sum(t, filepath.Join(filepath.Dir(program), name))
	}
	host, err := plugins.New(plugins.Options{RunDir: shortDir(t), Specs: []plugins.Spec{s}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := host.Close(); err != nil {
			t.Error(err)
		}
	})
	f, err := host.Factory("counter")
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func sum(t *testing.T, path string) string {
	t.Helper()
	return fmt.Sprintf("%x", sha256.Sum256(read(t, path)))
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestContract_long(t *testing.T) {
	needPython(t)
	fsmtest.Run(t, factory(t, "counter.py"), fsmtest.Options{
		Command: func(r *rand.Rand) []byte {
			return fmt.Appendf(nil, `{"name":"thing %d","by":%d}`, r.IntN(20), r.IntN(200)-100)
		},
		Corpus: [][]byte{
			[]byte(`{"name":"apples","by":3}`), []byte(`{"name":"","by":3}`), []byte(`{"by":"3"}`),
			fmt.Appendf(nil, `{"name":"apples","by":%d}`, math.MaxInt64),
		},
		Queries: [][]byte{nil, []byte("apples")},
	})
}

// Normally, the order of a Python set of strings differs between processes. The Python module
// "diarchy" (diarchy.py) must prevent that.
const setMachine = `#!/usr/bin/python3
import diarchy

class Sets(diarchy.Machine):
    def apply(self, command):
        return "".join({str(i) for i in range(20)}).encode()

diarchy.serve(Sets())
`

func TestSetsHaveTheSameOrderOnAllReplicas(t *testing.T) {
	if err := check(t, "deterministic", setMachine, fsmtest.Options{}); err != nil {
		t.Error(err)
	}
}

const wrongMachine = `#!/usr/bin/python3
import diarchy

class Echo(diarchy.Machine):
    def apply(self, command):
        return command.data.upper()

    def invariant(self, last):
        assert last.result.value == last.entry.data, "no echo"

diarchy.serve(Echo())
`

func TestInvariantIsChecked(t *testing.T) {
	err := check(t, "invariants", wrongMachine, fsmtest.Options{Corpus: [][]byte{[]byte("a")}, Commands: -1})
	if err == nil || !strings.HasSuffix(err.Error(), "after step 1, an invariant is broken: no echo") {
		t.Error(err)
	}
}

// check runs one check of fsmtest on a program.
func check(t *testing.T, name, program string, o fsmtest.Options) error {
	needPython(t)
	dir := t.TempDir()
	for name, b := range map[string][]byte{"main.py": []byte(program), "diarchy.py": read(t, "diarchy.py"), "fsm_pb2.py": read(t, "fsm_pb2.py")} {
		if err := os.WriteFile(filepath.Join(dir, name), b, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	i := slices.IndexFunc(fsmtest.Checks(), func(c fsmtest.Check) bool { return c.Name == name })
	return fsmtest.Checks()[i].Run(t.Context(), factory(t, filepath.Join(dir, "main.py")), o)
}

// A program that uses hashicorp/go-plugin may check a plugin's health, and tell it to shut down.
func TestGoPluginCalls(t *testing.T) {
	needPython(t)
	cmd := exec.Command("./counter.py")
	cmd.Env = []string{fsmpb.CookieKey + "=" + fsmpb.CookieValue, "PLUGIN_PROTOCOL_VERSIONS=1", "PLUGIN_UNIX_SOCKET_DIR=" + shortDir(t)}
	if _, err := cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer cmd.Process.Kill()
	line, _ := bufio.NewReader(out).ReadString('\n')
	parts := strings.Split(strings.TrimSpace(line), "|")
	if len(parts) != 5 || parts[4] != "grpc" {
		t.Fatalf("handshake %q", line)
	}
	conn, err := grpc.NewClient("unix:"+parts[3], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	r, err := health.NewHealthClient(conn).Check(t.Context(), &health.HealthCheckRequest{Service: "plugin"})
	if err != nil || r.Status != health.HealthCheckResponse_SERVING {
		t.Errorf("health: %v, %v", r, err)
	}
	_ = conn.Invoke(t.Context(), "/plugin.GRPCController/Shutdown", &emptypb.Empty{}, &emptypb.Empty{}) // the process ends before it answers
	if err := cmd.Wait(); err != nil {
		t.Errorf("it ended with %v", err)
	}
}
