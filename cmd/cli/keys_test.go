//go:build unix

package cli

import (
	"io"
	"os"
	"testing"
)

func TestKeygenClosesItsFileToOthers(t *testing.T) {
	for before, want := range map[os.FileMode]os.FileMode{0o644: 0o600, 0o664: 0o600, 0o640: 0o640} {
		file, err := os.Create(t.TempDir() + "/token")
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if err := file.Chmod(before); err != nil {
			t.Fatal(err)
		}
		code := run([]string{"keygen"}, stdio{out: file, err: io.Discard})
		if info, err := file.Stat(); code != 0 || err != nil || info.Mode().Perm() != want || info.Size() == 0 {
			t.Errorf("a file of mode %s: exit code %d, %+v, %v", before, code, info, err)
		}
	}
}
