package store

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/node"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/diarchy/diarchy/storage/memfs"
)

func openOn(disk *memfs.FS, name string) (*Store, node.Stored, error) {
	c := &engine.Config{Self: "a", Dir: "/r", FS: disk, Bootstrap: []engine.Member{{ID: "b"}, {ID: "a"}}}
	return Open(c, name, Callbacks{Changed: func() {}, Failed: func(error) {}})
}

func mustOpen(t *testing.T, disk *memfs.FS) (*Store, node.Stored) {
	t.Helper()
	s, stored, err := openOn(disk, "mine")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s, stored
}

func newDisk() *memfs.FS {
	disk := memfs.New()
	disk.Put("/r/other", nil)
	return disk
}

// A record of several pieces needs several files, and so several syncs.
func TestLargeRecordIsAtomic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := newDisk()
		s, _ := mustOpen(t, disk)
		synctest.Wait()
		crashes := make(chan *memfs.FS, 1000)
		disk.Hook(func(op memfs.Op) error {
			if op.Kind == memfs.Sync {
				crashes <- disk.Clone()
			}
			return nil
		})
		large := node.Record{Number: 1, Data: bytes.Repeat([]byte("0123456"), pieceBytesMax/2)}
		ticket := s.Write(&large)
		for !s.IsDurable(ticket) {
			synctest.Wait()
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		close(crashes)
		next, kinds := node.Record{Number: 1, Data: []byte("instead")}, map[int]bool{}
		for crashed := range crashes {
			s, stored := mustOpen(t, crashed)
			want := []node.Record{large}
			if len(stored.Records) == 0 {
				kinds[s.Stats().Records] = true
				s.Write(&next)
				want = []node.Record{next}
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			if _, stored = mustOpen(t, crashed.Crash(rand.New(rand.NewPCG(1, 1)))); !reflect.DeepEqual(stored.Records, want) {
				t.Errorf("%d records, or other bytes than were written", len(stored.Records))
			}
		}
		if len(kinds) < 2 {
			t.Errorf("no power cut has left a part of the record: %v", kinds)
		}
	})
}

func TestReceivedSnapshotDoesNotReplaceAnOwnOne(t *testing.T) {
	disk := newDisk()
	s, _ := mustOpen(t, disk)
	fill := func(w io.Writer) error { _, err := w.Write([]byte("state")); return err }
	own := node.Snapshot{Snapshot: protocol.Snapshot{Index: 5, Term: 2}, HostTerm: 1}
	same, later := own, own
	same.IsReceived, later.IsReceived, later.Index = true, true, 6
	if err := errors.Join(s.SaveSnapshot(context.Background(), own, fill), s.SaveSnapshot(context.Background(), later, fill)); err != nil {
		t.Fatal(err)
	}
	if err := s.SaveSnapshot(context.Background(), same, fill); !errors.Is(err, errOutdated) {
		t.Errorf("the same index: %v", err)
	}
	if _, stored := mustOpen(t, disk.Clone()); !reflect.DeepEqual(stored.Snapshots, []node.Snapshot{own, later}) {
		t.Errorf("snapshots %+v", stored.Snapshots)
	}
}

// nothingSurvives makes a crash drop all that was not synced.
type nothingSurvives struct{}

func (nothingSurvives) Uint64() uint64 { return 0 }

func TestSnapshotThatOpenFindsIsDurable(t *testing.T) {
	disk, next := newDisk(), make(chan *memfs.FS, 1)
	s, _ := mustOpen(t, disk)
	disk.Hook(func(op memfs.Op) error {
		if op.Kind == memfs.SyncDir && strings.Contains(op.Name, "snap") {
			next <- disk.HandOver() // the process is killed
		}
		return nil
	})
	if s.SaveSnapshot(context.Background(), node.Snapshot{Snapshot: protocol.Snapshot{Index: 5}}, func(io.Writer) error { return nil }) == nil {
		t.Fatal("the snapshot was saved")
	}
	disk = <-next
	_, found := mustOpen(t, disk)
	if _, left := mustOpen(t, disk.Crash(rand.New(nothingSurvives{}))); len(found.Snapshots) != 1 || len(left.Snapshots) != 1 {
		t.Errorf("the restart finds %v, and a later power cut leaves %v", found.Snapshots, left.Snapshots)
	}
}

func TestOtherProtocolIsRefused(t *testing.T) {
	disk := newDisk()
	mustOpen(t, disk)
	if _, _, err := openOn(disk.Clone(), "yours"); err == nil || !strings.Contains(err.Error(), `protocol "mine", not "yours"`) {
		t.Error(err)
	}
}
