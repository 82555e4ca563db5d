package oldstore

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/metadb"
)

// The process stops after raft-wal has sealed its newest file, and before it has begun the next one.
func TestWALStoppedAfterASeal(t *testing.T) {
	big := &raft.Log{Index: 11, Term: 1, Data: make([]byte, 5000)}
	for name, c := range map[string]struct {
		seal func(logstore.Backend) error
		torn bool // a power cut tore the write that holds the seal
		last uint64
	}{
		"the file is full":   {func(b logstore.Backend) error { return b.StoreLog(big) }, false, 11},
		"the seal is torn":   {func(b logstore.Backend) error { return b.StoreLog(big) }, true, 10},
		"its end is deleted": {func(b logstore.Backend) error { return b.DeleteRange(8, 10) }, false, 10},
	} {
		t.Run(name, func(t *testing.T) {
			check := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			dir := t.TempDir()
			meta := filepath.Join(dir, WALDir, metadb.FileName)
			b := must(openTestWAL(dir, 4096))
			check(b.StoreLogs(entries(1, 1, 10)))
			check(b.DeleteRange(1, 3))
			before := must(os.ReadFile(meta))
			check(c.seal(b))
			check(b.Close())
			check(os.WriteFile(meta, before, 0o600))
			if c.torn {
				name := must(filepath.Glob(filepath.Join(dir, WALDir, "*.wal")))[0]
				whole := must(os.ReadFile(name))
				clear(whole[len(bytes.TrimRight(whole, "\x00"))-24:]) // the commit and the end of the index
				check(os.WriteFile(name, whole, 0o600))
			}

			want := append(entries(1, 4, 10), big)[:c.last-3]
			for range 3 {
				b = must(openTestWAL(dir, 4096))
				next := entries(2, c.last+1, c.last+1)
				check(b.StoreLogs(next))
				want, c.last = append(want, next...), c.last+1
				if first, last := must(b.FirstIndex()), must(b.LastIndex()); first != 4 || last != c.last {
					t.Errorf("the log has %d to %d, want 4 to %d", first, last, c.last)
				}
				for _, l := range want {
					if got := new(raft.Log); b.GetLog(l.Index, got) != nil || got.Index != l.Index || got.Term != l.Term || !bytes.Equal(got.Data, l.Data) {
						t.Errorf("entry %d is not as it was stored", l.Index)
					}
				}
				check(b.Close())
			}
		})
	}
}
