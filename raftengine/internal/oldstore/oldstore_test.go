package oldstore

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/metrics"
)

func openTestWAL(dir string, fileBytes int) (*Log, error) {
	return OpenWAL(dir, WALConfig{FileBytes: fileBytes, Log: slog.New(slog.DiscardHandler), Counters: metrics.NewAtomicCollector(wal.MetricDefinitions)})
}

// entries returns entries with the indexes first to last. The data of each entry names its
// index and term.
func entries(term, first, last uint64) (logs []*raft.Log) {
	for i := first; i <= last; i++ {
		logs = append(logs, &raft.Log{Index: i, Term: term, Data: fmt.Appendf(nil, "<%d of term %d>", i, term)})
	}
	return logs
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// After a failed open, for example on a full disk, the log can be opened again: the
// failed attempt must release the log's lock.
func TestLogCanBeOpenedAfterAFailedOpen(t *testing.T) {
	dir := t.TempDir()
	open := func() (*Log, error) { return openTestWAL(dir, 0) }
	b, err := open()
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	segments, err := filepath.Glob(filepath.Join(dir, WALDir, "*.wal"))
	if err != nil || len(segments) != 1 {
		t.Fatalf("log files %v, %v", segments, err)
	}
	if err := os.Remove(segments[0]); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(segments[0], 0o700); err != nil {
		t.Fatal(err)
	}
	for range 2 { // if the lock were kept, the second attempt would hang
		if b, err := open(); err == nil {
			_ = b.Close()
			t.Fatal("a log whose segment is a directory was opened")
		}
	}
	if err := os.Remove(segments[0]); err != nil {
		t.Fatal(err)
	}
	if b, err = open(); err != nil {
		t.Fatal(err)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
}

// A power cut may leave a part of a new bbolt file.
func TestInterruptedCreationOfBolt(t *testing.T) {
	dir := t.TempDir()
	part := filepath.Join(dir, BoltFile+unfinished)
	if err := os.WriteFile(part, make([]byte, 8192), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := must(OpenBolt(dir, false)).Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(part); err == nil {
		t.Error("the file was not created under its temporary name")
	}
}
