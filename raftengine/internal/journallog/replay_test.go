package journallog

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/storage"
	"github.com/hashicorp/raft"
)

// journalTest is a Log that the test can close, damage and reopen.
type journalTest struct {
	*Log
	t   *testing.T
	dir string
}

func newJournalTest(t *testing.T) *journalTest {
	l := &journalTest{t: t, dir: t.TempDir()}
	l.open()
	return l
}

func (l *journalTest) open() {
	l.t.Helper()
	var err error
	l.Log, err = Open(Config(&engine.Config{}, filepath.Join(l.dir, Dir), storage.OS, slog.New(slog.DiscardHandler)), true, nil)
	l.must(err)
}

func (l *journalTest) close() {
	l.t.Helper()
	if err := l.Close(); err != nil {
		l.t.Fatal(err)
	}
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

func (l *journalTest) must(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// corrupt closes the log, flips one byte of an entry's newest copy, and reopens the log. The
// given offset is counted from the start of the entry's data.
func (l *journalTest) corrupt(e *raft.Log, off int) {
	l.t.Helper()
	l.close()
	files, err := filepath.Glob(filepath.Join(l.dir, Dir, "log", "*.seg"))
	l.must(err)
	for _, name := range files {
		b, err := os.ReadFile(name)
		l.must(err)
		if i := bytes.LastIndex(b, e.Data); i > 0 {
			b[i+off] ^= 1
			l.must(os.WriteFile(name, b, 0o600))
		}
	}
	l.open()
}

// inHeader is an offset into the header before an entry's data.
const inHeader = -50

// A record replaces either one entry, or that entry and all later ones. If its header is
// damaged, nobody knows which of the two. So if the log lacks the later entries, it must
// report that its end is uncertain.
func TestEntryDamagedTwice(t *testing.T) {
	l := newJournalTest(t)
	defer func() { l.close() }()
	all := entries(1, 1, 10)
	l.must(l.StoreLogs(all))
	l.corrupt(all[4], 0)
	if d, err := l.Damage(0); err != nil || len(d.Lost) != 1 || d.Lost[0] != 5 || d.Uncertain {
		t.Fatalf("after the first damage: %+v, %v", d, err)
	}
	l.must(l.Repair(all[4:5]))
	l.corrupt(all[4], inHeader)
	d, err := l.Damage(0)
	if err != nil {
		t.Fatal(err)
	}
	if last, _ := l.LastIndex(); last != 10 && !d.Uncertain {
		t.Errorf("the log ends at %d, but only %v are reported as lost", last, d.Lost)
	}
	if d.Uncertain && d.EndIndex < 10 {
		t.Errorf("its end is reported as %d", d.EndIndex)
	}
}

// Damage no longer matters when the whole log has been truncated, even after a restart. A repair truncates from
// index 1 if the damage has left no entry.
func TestTruncatedLogReportsNoDamage(t *testing.T) {
	for _, from := range []uint64{0, 1} {
		t.Run(fmt.Sprint("from ", from), func(t *testing.T) { truncateDamagedLog(t, from) })
	}
}

func truncateDamagedLog(t *testing.T, from uint64) {
	l := newJournalTest(t)
	defer func() { l.close() }()
	l.must(l.StoreLogs(entries(1, 1, 10)))
	l.must(l.DeleteRange(5, 10))
	l.must(l.StoreLogs(entries(2, 5, 6)))
	l.close()
	files, err := filepath.Glob(filepath.Join(l.dir, Dir, "log", "*.seg"))
	l.must(err)
	l.must(os.Remove(files[0]))
	l.open()
	if d, err := l.Damage(0); err != nil || !d.Uncertain {
		t.Fatalf("without its first file: %+v, %v", d, err)
	}
	if from > 0 {
		l.must(l.DeleteRange(1, 10))
	}
	l.must(l.Cut(from))
	l.must(l.StoreLogs(entries(3, 20, 22)))
	l.close()
	l.open()
	if d, err := l.Damage(0); err != nil || d.Uncertain || len(d.Lost) > 0 {
		t.Errorf("after it was truncated: %+v, %v", d, err)
	}
	if first, _ := l.FirstIndex(); first != 20 {
		t.Errorf("it begins at %d", first)
	}
	if n := l.j.Stats().Damaged; n > 0 {
		t.Errorf("the journal keeps its files for %d damaged records", n)
	}
}

// A write to a closed log gets an error.
func TestWriteToAClosedLog(t *testing.T) {
	l := newJournalTest(t)
	l.must(l.StoreLogs(entries(1, 1, 2)))
	l.close()
	if err := l.StoreLogs(entries(1, 3, 3)); err == nil {
		t.Error("it stored an entry")
	}
	if err := l.Set([]byte("key"), []byte("value")); err == nil {
		t.Error("it stored a value")
	}
}

// A log that was deleted for a snapshot must not reappear if the first entry after the
// snapshot is damaged.
func TestDeletedLogStaysDeleted(t *testing.T) {
	l := newJournalTest(t)
	defer func() { l.close() }()
	l.must(l.StoreLogs(entries(1, 1, 10)))
	l.must(l.DeleteRange(1, 10))
	next := entries(3, 6, 8)
	l.must(l.StoreLogs(next))
	l.corrupt(next[0], inHeader)
	if first, _ := l.FirstIndex(); first != 6 {
		t.Errorf("it begins at %d", first)
	}
	if d, err := l.Damage(0); err != nil || len(d.Lost) != 1 || d.Lost[0] != 6 || d.Uncertain {
		t.Errorf("damage %+v, %v; want only entry 6", d, err)
	}
}

// TestInnerCommands: a start may skip only the entries that are intact commands and not the last one.
func TestInnerCommands(t *testing.T) {
	l := newJournalTest(t)
	defer func() { l.close() }()
	check := func(when string, want ...uint64) {
		t.Helper()
		var got []uint64
		for index := range uint64(10) {
			if l.IsInnerCommand(index) {
				got = append(got, index)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: the inner commands are %v, want %v", when, got, want)
		}
	}
	all := entries(1, 1, 5)
	all[2].Type = raft.LogConfiguration
	l.must(l.StoreLogs(all))
	check("after the write", 1, 2, 4)
	l.corrupt(all[2], inHeader)
	check("while the type of an entry is unknown", 1, 2, 4)
	l.must(l.Repair(all[2:3]))
	check("after the repair", 1, 2, 4)
	l.corrupt(all[3], 0)
	check("while a command is damaged", 1, 2)
}

// Trimming removes whole files. So the oldest file may begin with entries that were replaced by
// entries with lower indexes.
func TestLogBeginsWithReplacedEntries(t *testing.T) {
	l := newJournalTest(t)
	defer func() { l.close() }()
	old := entries(1, 1, 5)
	for _, e := range old[2:] {
		e.Data = make([]byte, journalFirstBytes*2/5) // entry 5 does not fit into the first file
	}
	l.must(l.StoreLogs(old))
	l.must(l.DeleteRange(3, 5))
	l.must(l.StoreLogs(entries(2, 3, 9)))
	// The journal records a trim in the background. If it is closed before that, the file stays.
	end := uint64(9)
	eventually.True(t, "the first file has left the log", func() bool {
		end++
		l.must(l.DeleteRange(1, 6))
		l.must(l.StoreLogs(entries(2, end, end)))
		l.close()
		l.open()
		return l.j.Stats().Segments == 1
	})
	if d, err := l.Damage(0); err != nil || d.Uncertain || len(d.Lost) > 0 {
		t.Errorf("damage %+v, %v", d, err)
	}
	if first, last := must(l.FirstIndex()), must(l.LastIndex()); first != 3 || last != end {
		t.Errorf("the log has %d to %d, want 3 to %d", first, last, end)
	}
}

// raft stores terms and votes while the repair stores the lost end.
func TestConcurrentSetsKeepEachValue(t *testing.T) {
	l := newJournalTest(t)
	keys := []string{"a", "b", "c", "d"}
	var all sync.WaitGroup
	for _, key := range keys {
		all.Go(func() {
			if err := l.SetUint64([]byte(key), 7); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	l.close()
	l.open()
	defer l.close()
	for _, key := range keys {
		if got, err := l.GetUint64([]byte(key)); got != 7 {
			t.Errorf("%s is %d, error %v", key, got, err)
		}
	}
}

// A new leader replaces the entry while its old copy is fetched.
func TestLateRepairKeepsANewerEntry(t *testing.T) {
	l := newJournalTest(t)
	l.must(l.StoreLogs(entries(2, 1, 6)))
	l.markLost(5, l.sums[4])
	l.must(l.DeleteRange(4, 6))
	newer := entries(3, 4, 6)
	l.must(l.StoreLogs(newer))
	l.must(l.Repair(entries(2, 5, 5)))
	l.close()
	l.open()
	defer l.close()
	checkGet(t, l.Log, newer[1])
}
