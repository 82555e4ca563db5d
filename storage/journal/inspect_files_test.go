package journal_test

import (
	"errors"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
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

func TestInspectGoesOnAfterAFileThatDoesNotOpen(t *testing.T) {
	w := write(t, 100, 3)
	w.o.takeSnapshot(5, nil)
	w.closed()
	for _, x := range []struct {
		files       []string
		want, never string
	}{
		{[]string{"format", seg0}, "according to a segment", "owner is unknown"},
		{[]string{"boot", "boot"}, "the beginning of the log is unknown", "opened 0 times"},
		{[]string{"record"}, "3 readable", "wire"},
		{[]string{seg0}, "segment 0000000000000000: use", "header DAMAGED"},
		{[]string{".snap"}, ".snap: DAMAGED", "trimmed"},
	} {
		fs := w.fs.Clone()
		for _, name := range x.files {
			fs.Fail(memfs.Open, name, syscall.EIO)
		}
		var out strings.Builder
		err := journal.Inspect(fs, "r", &out)
		if text := out.String(); err != nil || !strings.Contains(text, x.want) || strings.Contains(text, x.never) {
			t.Errorf("without %v, want %q and not %q, got %v and\n%s", x.files, x.want, x.never, err, text)
		}
	}
}

func TestInspectPrintsAPlainRecord(t *testing.T) {
	c := newOwner(t, memfs.New()).conf
	var out strings.Builder
	err := errors.Join(journal.FormatPlain(c, []byte("term 3")), journal.Inspect(c.FS, "r", &out))
	if err != nil || !strings.Contains(out.String(), `"term 3"`) {
		t.Errorf("got %v and\n%s", err, out.String())
	}
}

func TestInspectCountsALostEndAsDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := killBusyLog(t, 20, 64<<10)
		_ = l.fs.Remove(l.last)
		n := busyNode(t)
		defer n.close()
		left := n.crashed().fs
		_ = left.Remove(framesFile)
		for dir, fs := range map[string]*memfs.FS{"r": l.fs, firstOfNode: left} {
			var out strings.Builder
			if err := journal.Inspect(fs, dir, &out); err != nil || !strings.Contains(out.String(), "unplaced damage true") {
				t.Errorf("got %v and\n%s", err, out.String())
			}
		}
	})
}
