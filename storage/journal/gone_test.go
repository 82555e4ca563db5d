package journal_test

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/diarchy/diarchy/storage"
)

func TestCheckFilesNamesEachFileThatOpenNeeds(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("an open file cannot be removed")
	}
	for _, file := range []string{"format", "boot", "record", "log/0000000000000000.seg"} {
		o := newOwner(t, storage.OS)
		o.conf.Dir = t.TempDir()
		o.format().open()
		o.store(newChain().run(1, 100)...)
		if err := o.j.CheckFiles(); err != nil {
			t.Errorf("with all files: %v", err)
		}
		if err := os.Remove(filepath.Join(o.conf.Dir, file)); err != nil {
			t.Fatal(err)
		}
		if err := o.j.CheckFiles(); !errors.Is(err, storage.ErrGone) {
			t.Errorf("without %s: %v", file, err)
		}
		o.close()
	}
}
