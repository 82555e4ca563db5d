package journal_test

import (
	"testing"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
)

// Open would refuse such a directory for ever.
func TestCreateChecksTheConfiguration(t *testing.T) {
	fs := memfs.New()
	c := newOwner(t, fs).conf
	c.Replica = 0
	if j, _, err := journal.Create(c, record(1)); err == nil {
		_ = j.Close()
		t.Error("a replica without an id was created")
	}
	if is, _ := journal.Formatted(fs, c.Dir); is {
		t.Error("the directory is formatted")
	}
}

func TestChunkWithoutBytes(t *testing.T) {
	o, _ := formatted(t)
	o.open()
	defer o.close()
	s := o.takeSnapshot(5, payloadOf(100))
	for _, n := range []int{0, -1} {
		if b, err := o.j.ReadChunk(&s, 1, n); err == nil {
			t.Errorf("asked for %d bytes, got %d and no error", n, len(b))
		}
	}
}
