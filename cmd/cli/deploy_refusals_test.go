//go:build unix

package cli

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

// devNode returns the address of a node in development, which has the group kv-vsr.
func devNode(t *testing.T) string {
	d := start(t, []string{"TMPDIR=" + tempHere(t)}, smallDev...)
	t.Cleanup(func() {
		_ = d.cmd.Process.Signal(syscall.SIGINT)
		d.wait(t)
	})
	return d.await(t, `DIARCHY_ADDR=(\S+)`)[1]
}

func TestDeployNamesTheMistake(t *testing.T) {
	t.Parallel()
	addr, project := devNode(t), tempHere(t)
	source, key := filepath.Join(project, "machine.py"), filepath.Join(project, "key")
	write(t, source, "import diarchy\n")
	keygen(t, key, "")
	for want, args := range map[string][]string{
		"is source code: deploy its project": {source},
		"--system is for a project in Go":    {project, "--system", "linux/arm64"},
		"only the public half":               {project, "--key", key + ".pub"},
		"expected letters, digits":           {project, "--group", "my orders"},
		"--sign-again has no --dry-run":      {"--sign-again", "orders@1", "--dry-run"},
		"no such group":                      {"--back", "--group", "ordres"},
		`has no build "kv@1"`:                {"--back", "kv@1"},
		"has no earlier build":               {"--back"},
	} {
		out, code := diarchy(t, append([]string{"deploy", "--group", "kv-vsr", "--addr", addr}, args...)...)
		if code == 0 || !strings.Contains(out, want) || strings.Contains(out, "sending") {
			t.Errorf("%v: exit code %d, expected %q in:\n%s", args, code, want, out)
		}
	}
}

func TestInterruptedDeploySaysHowToFinish(t *testing.T) {
	node, err := server.New(server.Config{Service: servertest.New(t, 1).Node(0)})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close(context.Background())
	lossy := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case !strings.HasSuffix(r.URL.Path, "/programs"):
			node.ServeHTTP(w, r)
		case r.Method == http.MethodGet:
			_, _ = io.WriteString(w, `{"systems":["linux/amd64"]}`)
		default:
			_, _ = io.Copy(io.Discard, r.Body)
			panic(http.ErrAbortHandler) // the answer is lost
		}
	}))
	lossy.Config.Protocols = new(http.Protocols)
	lossy.Config.Protocols.SetUnencryptedHTTP2(true)
	lossy.Config.Protocols.SetHTTP1(true)
	lossy.Start()
	defer lossy.Close()
	dir := tempHere(t)
	program, key := write(t, filepath.Join(dir, "orders"), fakeProgram), filepath.Join(dir, "key")
	keygen(t, key, "")
	out, _ := diarchy(t, "deploy", program, "--group", "orders", "--key", key, "--addr", lossy.Listener.Addr().String())
	if !strings.Contains(out, "to finish, run the same command") {
		t.Error(out)
	}
}
