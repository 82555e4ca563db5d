package sharedlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// abandon ends n new writers, each with one deferred write.
func (r *rig) abandon(n int) (ids []ID) {
	for range n {
		w, id := r.writer()
		w.Abandon([]Write{{Data: []byte("deferred")}})
		ids = append(ids, id)
	}
	return ids
}

// Each session numbers its writers from 1. A journal that was away may return with the ID of an earlier session.
func TestAppliedInAnotherSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memfs.New(), nil).open()
		id := r.abandon(1)[0]
		r.Applied(ID{id.Session + 1, id.Writer})
		if writes, _ := r.Backlog().Of(id); len(writes) != 1 {
			t.Error("the log has forgotten the writes of this session's writer")
		}
		r.Applied(id)
		if r.Backlog() != nil {
			t.Error("the log keeps writes that are applied")
		}
	})
}

func TestMoreAbandonedWritersThanTheHeadCanName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memfs.New(), nil).open()
		r.abandon(droppedMax)
		time.Sleep(2 * checkpointEvery)
		if r.Stats().Err != nil || r.Backlog() != nil {
			t.Fatalf("the log does not drop as many writers as its head can name: %v", r.Stats().Err)
		}
		id := r.abandon(1)[0]
		time.Sleep(2 * checkpointEvery)
		if writes, _ := r.Backlog().Of(id); len(writes) != 1 || r.Stats().Err == nil {
			t.Errorf("the log keeps %d writes of one more writer, and reports %v", len(writes), r.Stats().Err)
		}
		if err := r.close(); err != nil || r.disk.Bytes(headPath(nodeDir)) == nil {
			t.Errorf("Close does not keep the log for that writer: %v", err)
		}
	})
}

// These journals open again, and apply their own writes, while Config.Apply runs.
func TestAppliedWritersTakeNoRoomInTheHead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r *rig
		reopened := make(chan []ID, 1)
		r = newRig(t, memfs.New(), func(c *Config) {
			c.Apply = func(*Backlog) error {
				if len(reopened) > 0 {
					for _, id := range <-reopened {
						r.Applied(id)
					}
				}
				return nil
			}
		}).open()
		reopened <- r.abandon(droppedMax)
		time.Sleep(2 * checkpointEvery)
		r.abandon(1)
		time.Sleep(2 * checkpointEvery)
		if err := r.Stats().Err; err != nil {
			t.Error(err)
		}
	})
}

func TestCloseAppliesAbandonedWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var applied *Backlog
		r := newRig(t, memfs.New(), func(c *Config) {
			c.Apply = func(b *Backlog) error { applied = b; return nil }
		}).open()
		id := r.abandon(1)[0]
		err := r.close()
		if writes, _ := applied.Of(id); err != nil || len(writes) != 1 || r.disk.Bytes(headPath(nodeDir)) != nil {
			t.Errorf("Close has applied %d writes and returns %v; want one write, and no files", len(writes), err)
		}
	})
}

// Config.Apply fails because the journal has opened again, and holds its lock. The journal applies its writes itself.
func TestNoErrorForWritesThatAreApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r *rig
		reopened := make(chan ID, 1)
		r = newRig(t, memfs.New(), func(c *Config) {
			c.Apply = func(*Backlog) error {
				r.Applied(<-reopened)
				return storage.ErrLocked
			}
		}).open()
		reopened <- r.abandon(1)[0]
		time.Sleep(3 * checkpointEvery)
		if err := r.Stats().Err; err != nil {
			t.Error(err)
		}
	})
}
