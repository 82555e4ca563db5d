//go:build unix

package sdk

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/base/system/offspring"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/plugins/fsmpb"
	"github.com/diarchy/diarchy/plugins/internal/wire"
)

const roleKey = "TEST_SDK"

func TestMain(m *testing.M) {
	switch os.Getenv(roleKey) {
	case "plugin":
		Serve(idle{})
	case "parent":
		beParent()
	}
	os.Exit(m.Run())
}

// idle is a machine that does nothing.
type idle struct{ fsm.Base }

func (idle) Apply(_ context.Context, _ fsm.Batch, _ []fsm.Result) error { return nil }

// beParent starts a plugin to which it has no pipe and no connection.
func beParent() {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(pluginEnv(), "PLUGIN_UNIX_SOCKET_DIR="+os.Getenv("DIR"))
	if err := cmd.Start(); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	fmt.Println(cmd.Process.Pid)
	_ = cmd.Wait()
}

func pluginEnv() []string {
	return []string{
		roleKey + "=plugin", fsmpb.CookieKey + "=" + fsmpb.CookieValue,
		fmt.Sprintf("PLUGIN_PROTOCOL_VERSIONS=%d", fsmpb.ProtocolVersion),
	}
}

// start runs a plugin and returns its address.
func start(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	dir, err := shorttemp.Mkdir("sdk")
	if err != nil {
		t.Fatal(err)
	}
	cmd.Env = append(pluginEnv(), "PLUGIN_UNIX_SOCKET_DIR="+dir)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		os.RemoveAll(dir)
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	parts := strings.Split(line, "|")
	if err != nil || len(parts) < 5 || parts[1] != strconv.Itoa(fsmpb.ProtocolVersion) || parts[4] != "grpc" {
		t.Fatalf("handshake %q, %v", line, err)
	}
	return parts[3]
}

// ends waits until the process ends by itself. The test fails if the process ends with an error, or
// if it keeps running.
func ends(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	select {
	case err := <-ended:
		if err != nil {
			t.Errorf("it ended with %v", err)
		}
	case <-time.After(eventually.Patience):
		t.Error("the plugin is still running without its host")
	}
}

func TestPluginEndsWithItsStandardInput(t *testing.T) {
	cmd := exec.Command(os.Args[0])
	host, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	start(t, cmd)
	if err := cmd.Process.Signal(syscall.Signal(0)); err != nil {
		t.Fatalf("it ended too early: %v", err)
	}
	if err := host.Close(); err != nil {
		t.Fatal(err)
	}
	ends(t, cmd)
}

func TestPluginEndsWithTheAttendCall(t *testing.T) {
	cmd := exec.Command(os.Args[0]) // standard input is /dev/null, not a pipe from the host
	addr := start(t, cmd)
	conn, err := grpc.NewClient("unix:"+addr, append(wire.DialOptions(0), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		t.Fatal(err)
	}
	m, err := wire.NewClient(t.Context(), conn, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.Open(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := m.Apply(t.Context(), fsm.Batch{Time: 1}, make([]fsm.Result, 1)); err != nil {
		t.Fatal(err)
	}
	if err := conn.Close(); err != nil {
		t.Fatal(err)
	}
	ends(t, cmd)
}

func TestPluginEndsWithItsParent(t *testing.T) {
	dir := t.TempDir()
	parent := exec.Command(os.Args[0])
	parent.Env = []string{roleKey + "=parent", "DIR=" + dir}
	out, err := parent.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := parent.Start(); err != nil {
		t.Fatal(err)
	}
	// Leave no process behind if the test fails.
	t.Cleanup(func() {
		_ = parent.Process.Kill()
		_ = parent.Wait()
	})
	line, _ := bufio.NewReader(out).ReadString('\n')
	pid, err := strconv.Atoi(strings.TrimSpace(line))
	if err != nil {
		t.Fatalf("the parent printed %q", line)
	}
	plugin, err := offspring.Find(pid)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = plugin.Kill() })
	// Kill the parent only after the plugin has stored its parent's PID. The plugin does that
	// before it listens.
	eventually.True(t, "the plugin listens", func() bool { found, _ := filepath.Glob(filepath.Join(dir, "*")); return len(found) > 0 })
	_ = parent.Process.Kill()
	_ = parent.Wait()
	eventually.True(t, "the plugin has ended with its parent", func() bool { return eventually.ProcessState(pid) == "" })
}
