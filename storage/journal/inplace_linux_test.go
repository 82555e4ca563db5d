package journal

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/internal/optional"
)

// copyingFS is a real file system that claims to be of another type. As on btrfs, a file inherits
// its flags from its directory when it is created.
type copyingFS struct {
	FS
	others optional.Overwriting // how files without the flag are overwritten
	flags  sync.Map
}

func (f *copyingFS) flagsOf(name string) uint32 {
	v, _ := f.flags.LoadOrStore(name, uint32(0))
	return v.(uint32)
}

func (f *copyingFS) OpenFile(name string, flag int) (File, error) {
	if flag&os.O_CREATE != 0 {
		f.flags.LoadOrStore(name, f.flagsOf(filepath.Dir(name)))
	}
	return f.FS.OpenFile(name, flag)
}

func (f *copyingFS) AvoidCopies(dir string) { f.flags.Store(dir, uint32(noCopyFlag)) }

func (f *copyingFS) Overwrites(name string) optional.Overwriting {
	if f.flagsOf(name) == noCopyFlag {
		return optional.InPlace
	}
	return f.others
}

const noCopyFlag = 1

func TestFileSystemThatCopiesOnWrite(t *testing.T) {
	fsys, log := &copyingFS{FS: storage.OS, others: optional.CopiesTheFile}, new(bytes.Buffer)
	c := Config{Dir: t.TempDir(), FS: WithFaults(fsys, noFaults{}), Replica: 1, Plain: true, PipelineMax: 1, BatchBytesMax: 1, SegmentBytes: 1,
		Logger: slog.New(slog.NewTextHandler(log, nil))}
	warning := func(j *Journal, _ Found, err error) string {
		t.Helper()
		if err == nil {
			err = j.Close()
		}
		if err != nil {
			t.Fatal(err)
		}
		defer log.Reset()
		return log.String()
	}
	if got := warning(CreatePlain(c, nil)); got != "" {
		t.Errorf("a new journal on btrfs: %s", got)
	}
	for name, want := range map[string]uint32{recordName: noCopyFlag, bootName: noCopyFlag, "log/0000000000000000.tmp": noCopyFlag, snapDir: 0} {
		if got := fsys.flagsOf(filepath.Join(c.Dir, name)); got != want {
			t.Errorf("%s has the flags %#x", name, got)
		}
	}
	fsys.flags.Clear()
	if got := warning(Open(c)); !strings.Contains(got, "btrfs copies") {
		t.Errorf("older files on btrfs: %q", got)
	}
	fsys.others = optional.InPlace
	if got := warning(Open(c)); got != "" {
		t.Errorf("on ext4: %s", got)
	}
	fsys.others, warnedOfFileSystem = optional.CopiesAlways, sync.Once{}
	if got := warning(Open(c)) + warning(Open(c)); strings.Count(got, "copies on write") != 1 {
		t.Errorf("two starts on ZFS: %q", got)
	}
}
