package journal

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// isDirect asks the kernel whether a file bypasses the page cache.
func isDirect(t *testing.T, f File) bool {
	t.Helper()
	if wrapped := reflect.ValueOf(f).Elem().FieldByName("File"); wrapped.Kind() == reflect.Interface { // by WithFaults
		f = wrapped.Interface().(File)
	}
	flags, err := unix.FcntlInt(f.(interface{ Fd() uintptr }).Fd(), unix.F_GETFL, 0)
	if err != nil {
		t.Fatal(err)
	}
	return flags&unix.O_DIRECT != 0
}

type noFaults struct{}

func (noFaults) Store() error { return nil }
func (noFaults) Sync() error  { return nil }

// TestSegmentsAreDirect: new segments and those of an opened journal bypass the page cache.
func TestSegmentsAreDirect(t *testing.T) {
	f, err := os.OpenFile(filepath.Join(t.TempDir(), "file"), os.O_CREATE|unix.O_DIRECT, 0o600)
	if err != nil {
		t.Skip("the file system of the temporary directory has no direct I/O")
	}
	f.Close()
	for _, fs := range []FS{storage.OS, WithFaults(storage.OS, noFaults{})} {
		c := Config{Dir: t.TempDir(), FS: fs, Replica: 1, Node: "n1", PipelineMax: 2, BatchBytesMax: 1 << 10, SegmentFirst: 64 << 10}
		record := &vsr.Record{Members: vsr.NewMembership(vsr.Member{ID: 1, Role: vsr.Voter})}
		for _, open := range []func(Config) (*Journal, Found, error){func(c Config) (*Journal, Found, error) { return Create(c, record) }, Open} {
			j, _, err := open(c)
			if err != nil {
				t.Fatal(err)
			}
			j.mu.Lock()
			if !isDirect(t, j.segs[0].f) {
				t.Errorf("on %T, a segment uses the page cache", fs)
			}
			j.mu.Unlock()
			if err := j.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}
