package oldstore

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// If checkBolt accepts a file, bbolt can read it without crashing the process.
func FuzzBoltFile(f *testing.F) {
	small := filepath.Join(f.TempDir(), "small")
	b, err := openBolt(small, false)
	if err != nil {
		f.Fatal(err)
	}
	for _, err := range []error{b.StoreLogs(entries(1, 1, 3)), b.SetUint64([]byte("CurrentTerm"), 4), b.Close()} {
		if err != nil {
			f.Fatal(err)
		}
	}
	whole, err := os.ReadFile(small)
	if err != nil {
		f.Fatal(err)
	}
	page := os.Getpagesize()
	f.Add(uint32(0), uint32(0), byte(0), uint16(0))
	for at := range len(whole) / page { // damages the header and first elements of each kind of page
		for _, off := range []int{8, 10, 12, 17, 21, 25, 29} {
			f.Add(uint32(at*page+off), uint32(0), byte(1), uint16(0))
		}
	}
	path := filepath.Join(f.TempDir(), "damaged")
	f.Fuzz(func(t *testing.T, at, also uint32, flip byte, cut uint16) {
		b := bytes.Clone(whole)
		b[int(at)%len(b)] ^= flip
		b[int(also)%len(b)] ^= flip
		if err := os.WriteFile(path, b[:len(b)-min(len(b), int(cut))], 0o600); err != nil {
			t.Fatal(err)
		}
		if checkBolt(path) != nil {
			return
		}
		var store logstore.Backend
		if logstore.CatchPanic(func() (err error) { store, err = openBolt(path, false); return err }) != nil {
			return
		}
		defer func() { _ = logstore.CatchPanic(store.Close) }()
		_ = logstore.CatchPanic(func() error {
			var l raft.Log
			for i := range uint64(5) {
				_ = store.GetLog(i, &l)
			}
			_, err := store.GetUint64([]byte("CurrentTerm"))
			return err
		})
	})
}
