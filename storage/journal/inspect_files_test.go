package journal_test

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/storage/journal"
)

func TestInspectMissingAndUnfinishedFiles(t *testing.T) {
	w := write(t, 100, 3).closed()
	for _, name := range []string{"r/format", "r/record"} {
		if err := w.fs.Remove(name); err != nil {
			t.Fatal(err)
		}
	}
	w.fs.Put("r/snap/taken-1.tmp", nil)
	var out strings.Builder
	err := journal.Inspect(w.fs, "r", &out)
	if text := out.String(); err != nil || !strings.Contains(text, "3 readable, 0 not") || strings.Contains(text, "DAMAGED") {
		t.Errorf("want three entries and no damage, got %v and\n%s", err, text)
	}
}

// The torn record begins exactly where the next opening found the end of the log.
func TestInspectATornWriteWithoutTheBootFile(t *testing.T) {
	w := write(t, 100, 2, 1).killed(t)
	w.flip(2, inBody)
	w.o.open()
	w.o.store(w.ws[2])
	w.o.close()
	bothCopies("r/boot")(w.fs)
	var out strings.Builder
	err := journal.Inspect(w.fs, "r", &out)
	if text := out.String(); err != nil || !strings.Contains(text, "3 readable, 0 not") || falseDamage.MatchString(text) {
		t.Errorf("want three entries and no damage, got %v and\n%s", err, text)
	}
}
