//go:build unix

package cli

import (
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/internal/base/files/filehash"
)

func TestExportReplayAndUndo_extended(t *testing.T) {
	onEachEngine(t, func(t *testing.T, engine string) {
		dir := tempHere(t)
		at := " --addr " + agents(t, engine).Nodes[0].ClientAddr()
		expect := func(code int, want, line string) {
			t.Helper()
			if out, got := diarchy(t, strings.Fields(strings.ReplaceAll(line, "DIR", dir))...); got != code || !regexp.MustCompile(want).MatchString(out) {
				t.Fatalf("%s: exit %d, expected %d and %s:\n%s", line, got, code, want, out)
			}
		}
		expect(0, "", "kv put a good --group orders"+at)
		expect(0, "", "kv put a bad --group orders"+at)
		expect(0, "from its beginning to command 2", "group export orders DIR/x"+at)
		before, _ := filehash.SHA256(filepath.Join(dir, "x"))
		expect(1, "exists", "group export orders DIR/x"+at)
		expect(1, "exists", "plugin replay DIR/x builtin:kv --save-backup DIR/x")
		if after, err := filehash.SHA256(filepath.Join(dir, "x")); err != nil || after != before {
			t.Errorf("the file was changed: %v", err)
		}

		// The same machine, in the process and as a plugin.
		expect(0, `(?s)"number":2.*\{"summary":\{"number":2,.*"commands":2`, "plugin replay DIR/x builtin:kv -o json --against "+binary+" -- plugin-serve kv")
		expect(0, "Replayed up to command 1.", "plugin replay DIR/x "+binary+" --until 1 --save-backup DIR/b -- plugin-serve kv")
		expect(0, "is restored", "group snapshot restore orders DIR/b --confirm orders"+at)
		expect(0, "good", "kv get a --group orders"+at)

		expect(1, "it ends with 2", "plugin replay DIR/x builtin:kv --until 3")
		expect(2, "expected the number of a command", "plugin replay DIR/x builtin:kv --until yesterday")
		expect(2, "NAME is one of builtin:kv", "plugin replay DIR/x builtin:kv --machine other=builtin:kv")
		expect(2, "is not a file", "plugin replay DIR builtin:kv")
		expect(1, "no export, but a backup", "plugin replay DIR/b builtin:kv")
		expect(1, "an export of a group", "group snapshot restore orders DIR/x --confirm orders"+at)
		whole := readAll(t, filepath.Join(dir, "x"))
		write(t, filepath.Join(dir, "cut"), whole[:len(whole)-1])
		expect(1, "^Error: .*cut short", "plugin replay DIR/cut builtin:kv --trace")
	})
}

// A machine that keeps its state on disk gets a directory, and another one for the second pass of --save-script.
func TestReplayOnADurableMachine_long(t *testing.T) {
	t.Parallel()
	tmp := tempHere(t)
	d := start(t, []string{"TMPDIR=" + tmp}, "dev", "--any-ports", "--nodes", "1", "--engine", "vsr", "--plugin", "../../examples/ondisk")
	addr, file := d.await(t, `DIARCHY_ADDR=(\S+)`)[1], filepath.Join(tmp, "x")
	for range 2 {
		must(t, "propose", "ondisk-vsr", `{"account":"a","amount":5}`, "--addr", addr)
	}
	want := must(t, "query", "ondisk-vsr", "a", "--addr", addr)
	must(t, "group", "export", "ondisk-vsr", file, "--addr", addr)
	_ = d.cmd.Process.Signal(syscall.SIGINT)
	d.wait(t)
	if got := must(t, "plugin", "replay", file, "../../examples/ondisk", "--query", "a", "--save-script", file+".script"); !strings.Contains(got, ": "+strings.TrimSpace(want)) {
		t.Errorf("the group has answered %s:\n%s", want, got)
	}
}
