package journal_test

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/storage/journal"
)

// The owner trims its log up to a committed snapshot, so Commit must not accept one that cannot be read.
func TestCommitReadsTheSnapshotBack(t *testing.T) {
	const size = 1000
	for name, unreadable := range map[string]int64{"payload": 0, "metadata": size} {
		o, fs := formatted(t)
		o.open()
		w, err := o.j.NewSnapshot(snapshotAt(5))
		if err == nil {
			_, err = w.Write(payloadOf(size))
		}
		if err != nil {
			t.Fatal(err)
		}
		fs.Unreadable("r/snap/taken-1.tmp", unreadable, 1)
		if _, err := w.Commit(); !errors.Is(err, journal.ErrDamaged) {
			t.Errorf("unreadable %s: Commit returns %v", name, err)
		}
		if names, _ := fs.ReadDir("r/snap"); len(names) > 0 {
			t.Errorf("unreadable %s: the files %v are left", name, names)
		}
		o.close()
	}
}
