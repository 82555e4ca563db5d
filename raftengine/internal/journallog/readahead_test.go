package journallog

import (
	"bytes"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/framework/engine"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/diarchy/diarchy/storage/memfs"
)

// logInMemory returns a log with these entries, on a disk that counts its reads.
func logInMemory(t *testing.T, logs []*raft.Log) (*Log, *memfs.FS) {
	t.Helper()
	fs := memfs.New()
	l, err := Open(Config(&engine.Config{Self: "n1"}, "log", fs, slog.New(slog.DiscardHandler)), true, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	if err := l.StoreLogs(logs); err != nil {
		t.Fatal(err)
	}
	return l, fs
}

func checkGet(t *testing.T, l *Log, want *raft.Log) {
	t.Helper()
	var got raft.Log
	if err := l.GetLog(want.Index, &got); err != nil || got.Index != want.Index || got.Term != want.Term || !bytes.Equal(got.Data, want.Data) {
		t.Fatalf("entry %d is %q: %v; want %q", want.Index, got.Data, err, want.Data)
	}
}

// TestReadersTakeTurns: three readers at different places of the log take turns, entry by entry. Each of
// them needs only a few reads from the disk.
func TestReadersTakeTurns(t *testing.T) {
	const each = 10_000
	logs := entries(1, 1, 3*each)
	l, fs := logInMemory(t, logs)
	before := fs.Count(memfs.Read)
	for i := range each {
		for reader := range 3 {
			checkGet(t, l, logs[reader*each+i])
		}
	}
	if reads := fs.Count(memfs.Read) - before; reads > 40 {
		t.Errorf("%d reads from the disk for %d entries", reads, len(logs))
	}
}

// TestUnusedWindowIsDropped: the entries that a reader has not taken do not stay in memory.
func TestUnusedWindowIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := entries(1, 1, 20)
		l, fs := logInMemory(t, logs)
		for i, wantRead := range []bool{true, false, true, false} {
			if wantRead {
				time.Sleep(windowsFor + time.Second)
			}
			before := fs.Count(memfs.Read)
			checkGet(t, l, logs[i])
			if read := fs.Count(memfs.Read) > before; read != wantRead {
				t.Errorf("entry %d was read from the disk: %v, want %v", i+1, read, wantRead)
			}
		}
	})
}

// TestReadAheadOfReplacedEntries: a new leader replaces entries that were read ahead.
func TestReadAheadOfReplacedEntries(t *testing.T) {
	old, replacing := entries(1, 1, 20), entries(2, 5, 20)
	l, _ := logInMemory(t, old)
	checkGet(t, l, old[0])
	if err := l.DeleteRange(5, 20); err != nil {
		t.Fatal(err)
	}
	if err := l.StoreLogs(replacing); err != nil {
		t.Fatal(err)
	}
	for _, want := range append(old[1:4:4], replacing...) {
		checkGet(t, l, want)
	}
}
