//go:build unix

package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// onSmallDisk starts a node with a small disk mounted at dir. Only that node's process sees
// the disk.
func onSmallDisk(t *testing.T, options, dir string, args []string) *started {
	t.Helper()
	script := "mount -t tmpfs -o " + options + ` x "$0" && `
	if out, err := exec.Command("unshare", "-rm", "sh", "-c", script+"true", dir).CombinedOutput(); err != nil {
		t.Skipf("this test cannot mount a file system here: %v %s", err, out)
	}
	return startCommand(t, exec.Command("unshare", append([]string{"-rm", "sh", "-c", script + `exec "$@"`, dir, binary}, args...)...))
}

func TestDataDirOnAReadOnlyDisk(t *testing.T) {
	t.Parallel()
	dir := tempHere(t)
	flags, _ := soloFlags(t, dir+"/n1")
	p := onSmallDisk(t, "size=64k,ro", dir, flags)
	if code := p.wait(t); code != 1 || !strings.Contains(p.output(), "read-only file system") {
		t.Errorf("exit code %d, expected 1:\n%s", code, p.output())
	}
}

// If the disk has no room for a group's log, the node reports that and tries again. SIGTERM
// still ends it normally.
func TestAFullDisk(t *testing.T) {
	t.Parallel()
	dir := tempHere(t)
	flags, _ := soloFlags(t, dir+"/n1")
	p := onSmallDisk(t, "size=64k", dir, flags)
	p.await(t, `replica cannot start.*no space left on device`)
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	if code := p.wait(t); code != 0 {
		t.Errorf("SIGTERM: exit code %d\n%s", code, p.output())
	}
}

// A restore is interrupted before the whole backup has arrived. The group must keep its
// old state.
func TestSIGTERMDuringRestore(t *testing.T) {
	t.Parallel()
	dir := tempHere(t)
	flags, addr := soloFlags(t, dir+"/n1")
	file := write(t, dir+"/groups.hcl", "group \"g\" {\n  engine = \"raft\"\n  machine = \"builtin:kv\"\n  replicas = 1\n}\n")
	flags = append(flags, "-c", file)
	p := start(t, nil, flags...)
	ready(t, addr)
	at := []string{"--addr", addr, "--group", "g"}
	must(t, append([]string{"kv", "put", "a", "old"}, at...)...)
	must(t, "group", "snapshot", "save", "g", dir+"/whole", "--addr", addr)
	must(t, append([]string{"kv", "put", "a", "new"}, at...)...)

	whole, err := os.ReadFile(dir + "/whole")
	if err != nil {
		t.Fatal(err)
	}
	body, in := io.Pipe() // a write to this pipe returns when the HTTP client has read the data
	req, err := http.NewRequest("PUT", "http://"+addr+"/v1/groups/g/snapshot", body)
	if err != nil {
		t.Fatal(err)
	}
	answer := make(chan int, 1)
	go func() {
		code := 0 // status code; 0 if the server did not answer
		if r, err := http.DefaultClient.Do(req); err == nil {
			code = r.StatusCode
			_ = r.Body.Close()
		}
		answer <- code
	}()
	if _, err := in.Write(whole[:len(whole)/2]); err != nil {
		t.Fatal(err)
	}
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	p.await(t, "stopping gracefully")
	_ = in.CloseWithError(io.ErrUnexpectedEOF)
	if code := <-answer; code == http.StatusOK {
		t.Error("half a backup was restored")
	}
	if code := p.wait(t); code != 0 {
		t.Errorf("SIGTERM: exit code %d\n%s", code, p.output())
	}
	p = start(t, nil, flags...)
	ready(t, addr)
	if got := must(t, append([]string{"kv", "get", "a"}, at...)...); got != "new\n" {
		t.Errorf("after the interrupted restore: %q", got)
	}
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	p.wait(t)
}

// A replica on a full disk accepts no writes and reports the reason. When there is room
// again, it continues by itself and still has all acknowledged writes.
func TestVSRRecoversFromAFullDisk(t *testing.T) {
	t.Parallel()
	needProc(t)
	dir := tempHere(t)
	flags, addr := soloFlags(t, dir+"/n1")
	file := write(t, tempHere(t)+"/groups.hcl", "group \"g\" {\n  engine = \"vsr\"\n  machine = \"builtin:kv\"\n  replicas = 1\n  options = { segment_bytes = \"2097152\" }\n}\n")
	p := onSmallDisk(t, "size=120m", dir, append(flags, "-c", file))
	ready(t, addr)
	must(t, "kv", "put", "first", "x", "-g", "g", "--addr", addr)
	ballast := fmt.Sprintf("/proc/%d/root%s/ballast", p.cmd.Process.Pid, dir)
	fill(t, ballast)

	value := write(t, tempHere(t)+"/value", strings.Repeat("x", 512<<10))
	put := func(i int) (string, int) {
		return diarchy(t, "kv", "put", fmt.Sprintf("k%03d", i), "--file", value, "-g", "g", "--addr", addr, "--timeout", "2s")
	}
	kept := 0
	for ; kept < 100; kept++ {
		if _, code := put(kept); code != 0 {
			break
		}
	}
	if kept == 100 {
		t.Fatal("the disk did not become full, so the test proves nothing")
	}
	// The node may have refused the puts before the log has met the full disk. It lets deletes through.
	large := kv.Txn{Then: slices.Repeat([][]byte{kv.Delete(strings.Repeat("x", kv.MaxKeyBytes))}, 128)}.Command()
	eventually.True(t, "the status reports the full disk", func() bool {
		if r, err := http.Post("http://"+addr+"/v1/groups/g/propose?timeout=300ms", "application/octet-stream", bytes.NewReader(large)); err == nil {
			_ = r.Body.Close()
		}
		out := must(t, "group", "status", "g", "--addr", addr)
		return strings.Contains(out, "disk is full")
	})
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	eventually.True(t, "the group accepts writes again", func() bool {
		_, code := put(999)
		return code == 0
	})
	if out := must(t, "kv", "list", "k", "--keys", "--limit", "1000", "-g", "g", "--addr", addr); strings.Count(out, "\nk") < kept+1 {
		t.Errorf("%d keys were acknowledged; there are:\n%s", kept+1, out)
	}
	t.Logf("%d writes of 512 KiB before it was full", kept)
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	if code := p.wait(t); code != 0 {
		t.Errorf("SIGTERM: exit code %d\n%s", code, p.output())
	}
}

// fill writes a file until the disk is full.
func fill(t *testing.T, path string) {
	t.Helper()
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	block := make([]byte, 64<<10)
	for err == nil {
		_, err = f.Write(block)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.Fatal(err)
	}
}
