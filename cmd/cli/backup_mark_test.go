package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestBackupThatIsMarkedUnloadableIsNotTakenSilently(t *testing.T) {
	dir := t.TempDir()
	put := func(day int, mark, content string) string {
		path := filepath.Join(dir, fmt.Sprintf("diarchy-202612%02dT030000Z-1a2b3c4d.backup", day))
		for name, content := range map[string]string{path: "", path + mark: content} {
			if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		return path
	}
	const failed = `{"unloadable":[{"group":"orders"}]}`
	first, good := put(1, ".unloadable", "{"), put(2, ".loaded", "{}")
	put(3, ".unloadable", failed)
	newest := put(4, ".unloadable", failed)
	warning := newest + " is marked as unloadable: orders has failed its trial. " +
		"Restore that with --group from the newest backup without that mark: " + good
	for place, want := range map[string]string{dir: warning, newest: warning, first: "a group has failed its trial. No earlier", good: ""} {
		out, _ := diarchy(t, "backup", "restore", place, "--addr", closedPort(t), "--timeout", "10ms")
		if !strings.Contains(out, want) || strings.Contains(out, "warning:") != (want != "") {
			t.Errorf("%s: %s", place, out)
		}
	}
}

func TestRestoreDoesNotLeaveOutAContinuousBackup(t *testing.T) {
	place := t.TempDir()
	archive := place + "/continuous/6495f67a-24e0-ce5e-b0b5-f57f9a2b59c7"
	if err := os.MkdirAll(archive, 0o700); err != nil {
		t.Fatal(err)
	}
	write(t, archive+"/object", "any")
	expectExit(t, 2, "add --until latest", "backup", "restore", place, "--addr", closedPort(t))
}
