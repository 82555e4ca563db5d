package journal_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

func TestRealFiles(t *testing.T) {
	o := newOwner(t, storage.OS)
	o.conf.Dir = filepath.Join(t.TempDir(), "a", "r")
	o.format().open()
	c := newChain()
	for range 20 {
		o.store(c.run(5, 1500)...)
	}
	full, err := filepath.Glob(filepath.Join(o.conf.Dir, "log", "*"))
	if err != nil {
		t.Fatal(err)
	}
	o.store(vsr.Write{Kind: vsr.WriteTrim, Op: 60}, vsr.Write{Kind: vsr.WriteRecord, Record: record(2)})
	eventually.True(t, "trimmed segments are removed", func() bool { // the next start must find a log without them
		return slices.ContainsFunc(full, func(name string) bool {
			_, err := os.Stat(name)
			return errors.Is(err, os.ErrNotExist)
		})
	})
	last := c.run(3, 4000)
	o.store(last...)
	payload := payloadOf(150_000)
	s := o.takeSnapshot(50, payload)
	o.store(receive(snapshotOf(55, payload), payload, 40_000)...)
	if _, _, err := journal.Open(o.conf); !errors.Is(err, journal.ErrLocked) || !strings.Contains(err.Error(), "n1") {
		t.Errorf("opened twice: %v", err)
	}
	o.close()
	found := o.open()
	got := ops(&found.State)
	if n := len(got); n < 44 || n > 60 || got[n-1] != 103 || found.State.Record.View != 2 || len(found.State.Snapshots) != 2 {
		t.Errorf("found %v, %+v", got, found.Report)
	}
	o.checkSnapshot(s, payload)
	for _, w := range last {
		if b, err := o.j.Body(w.Entry.Op, w.Entry.Checksum); err != nil || !bytes.Equal(b, w.Entry.Body) {
			t.Errorf("op %d: %v", w.Entry.Op, err)
		}
	}
	o.close()
	flipLast(t, filepath.Join(o.conf.Dir, "log"), last[2].Entry.Body)
	found = o.open()
	if now := ops(&found.State); !slices.Equal(now[:len(now)-1], got[:len(got)-1]) || now[len(now)-1] != -103 {
		t.Errorf("found %v", now)
	}
	o.close()
	var out strings.Builder
	if err := journal.Inspect(storage.OS, o.conf.Dir, &out); err != nil || !strings.Contains(out.String(), "op 103") {
		t.Errorf("inspected: %v", err)
	}
}

// flipLast finds the file that contains a body, and corrupts a byte of the body.
func flipLast(t *testing.T, dir string, body []byte) {
	t.Helper()
	names, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range names {
		name := filepath.Join(dir, n.Name())
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if at := bytes.LastIndex(b, body); at >= 0 {
			b[at+100] ^= 1
			if err := os.WriteFile(name, b, 0o600); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
	t.Fatal("the body is in no file")
}
