//go:build unix

package cli

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// A plugin in Python must find the files that --plugin-files lists.
func TestDevRunsAMachineInPython_extended(t *testing.T) {
	t.Parallel()
	if err := exec.Command("/usr/bin/python3", "-c", "import grpc, google.protobuf").Run(); err != nil {
		t.Skipf("needs Debian's python3-grpcio and python3-protobuf: %v", err)
	}
	d := start(t, []string{"TMPDIR=" + tempHere(t)}, "dev", "--any-ports", "--nodes", "1", "--engine", "vsr",
		"--plugin", "../../examples/python-counter/counter.py", "--plugin-files", "diarchy.py,fsm_pb2.py")
	addr := d.await(t, `DIARCHY_ADDR=(\S+)`)[1]
	if got := must(t, "propose", "counter.py-vsr", `{"name":"apples","by":3}`, "--addr", addr); !strings.Contains(got, `"total":3`) {
		t.Errorf("propose gave %q", got)
	}
	_ = d.cmd.Process.Signal(syscall.SIGINT)
	d.wait(t)
}
