package journal_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The caller may pass entries that the journal does not have, such as those of a log in memory.
func TestFillSkipsCompleteEntries(t *testing.T) {
	w := write(t, 100, 1)
	defer w.o.close()
	elsewhere := &chain{op: 10}
	es := []vsr.Entry{elsewhere.next(1, []byte("body")), elsewhere.next(1, nil), {Header: w.ws[0].Entry.Header}}
	if n, err := w.o.j.Fill(es); n != 3 || err != nil || !bytes.Equal(es[2].Body, w.ws[0].Entry.Body) {
		t.Errorf("filled %d entries: %v", n, err)
	}
}

// One disk read covers all three entries. Its failure must not count as damage of the first.
func TestFillStopsAtTheUnreadableEntry(t *testing.T) {
	w := write(t, 100, 1, 1, 1).locate()
	defer w.o.close()
	w.fs.Unreadable(seg0, w.at[2], 1)
	es := make([]vsr.Entry, len(w.ws))
	for i := range es {
		es[i].Header = w.ws[i].Entry.Header
	}
	if n, err := w.o.j.Fill(es); n != 2 || !errors.Is(err, journal.ErrDamaged) || w.o.j.Stats().Damaged != 1 {
		t.Errorf("filled %d entries, and %d count as damaged: %v", n, w.o.j.Stats().Damaged, err)
	}
}
