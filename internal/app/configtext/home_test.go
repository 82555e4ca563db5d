//go:build unix

package configtext

import (
	"os"
	"testing"
)

func TestTildeIsTheHomeDirectory(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("HOME", "/home/ann")
	for _, dir := range []string{"~/used/groups", "~/empty"} {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for dir, want := range map[string]string{"~/new": "/home/ann/new", "~/empty": "/home/ann/empty", "~": "/home/ann", "~/used": "~/used", "a/~": "a/~"} {
		c, ps := Load(Sources{Flags: map[string]string{"data-dir": dir, "tls-ca-file": "~/ca.pem", "backup-to": "~/empty"}})
		if c.DataDir != want || c.TLS.CAFile != "/home/ann/ca.pem" || c.Backup.To != "~/empty" || len(ps) > 0 {
			t.Errorf("%s: %s, %s, %s, %v", dir, c.DataDir, c.TLS.CAFile, c.Backup.To, ps)
		}
	}
	for home, dir := range map[string]string{"": "~/new", "/home/ann": "~bob/data"} {
		t.Setenv("HOME", home)
		if c, ps := Load(Sources{Flags: map[string]string{"data-dir": dir}}); len(ps) != 1 || ps.Err() != nil || c.DataDir != dir {
			t.Errorf("%s with the home %q: %v", dir, home, ps)
		}
	}
}
