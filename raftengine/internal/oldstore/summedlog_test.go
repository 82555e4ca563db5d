package oldstore

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// watchedNote records what a power cut may leave in the note, the file that names the last entry
// of the log (see Log). That is the content at the latest sync, or anything written since.
type watchedNote struct {
	noteStore
	syncs int
	left  [][]byte
}

func (n *watchedNote) WriteAt(b []byte, at int64) (int, error) {
	n.left = append(n.left, slices.Clone(b))
	return n.noteStore.WriteAt(b, at)
}

func (n *watchedNote) Sync() error {
	n.syncs++
	n.left = n.left[len(n.left)-1:]
	return n.noteStore.Sync()
}

// After a power cut, the note must not name an entry that was deleted or replaced on purpose. A
// group with one replica would report that entry as lost, and refuse to start.
func TestPowerCutBringsBackNoDeletedEnd(t *testing.T) {
	store := func(l *Log, term uint64, indexes ...uint64) error {
		for _, i := range indexes {
			if err := l.StoreLog(&raft.Log{Index: i, Term: term, Data: []byte("entry")}); err != nil {
				return err
			}
		}
		return nil
	}
	for name, change := range map[string]func(l *Log) error{
		"the end is deleted": func(l *Log) error { return l.Cut(3) },
		"the end is deleted and replaced": func(l *Log) error {
			if err := l.Cut(3); err != nil {
				return err
			}
			return store(l, 2, 3, 4)
		},
		"everything is deleted": func(l *Log) error { return l.DeleteRange(1, 5) },
		// A recovery accepts that the store has lost the end of the log, and appends an entry.
		"a lost end is replaced": func(l *Log) error {
			if err := l.Backend.DeleteRange(3, 5); err != nil {
				return err
			}
			return store(l, 2, 3)
		},
		"a lost entry is replaced": func(l *Log) error {
			if err := l.Backend.DeleteRange(5, 5); err != nil {
				return err
			}
			return store(l, 2, 5)
		},
	} {
		for kind, openIn := range map[string]func(dir string) (*Log, error){
			"wal":    func(dir string) (*Log, error) { return openTestWAL(dir, 0) },
			"boltdb": func(dir string) (*Log, error) { return OpenBolt(dir, false) },
		} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				dir := t.TempDir()
				open := func() *Log { return must(openIn(dir)) }
				l := open()
				note := &watchedNote{noteStore: l.note}
				l.note = note
				if err := store(l, 1, 1, 2, 3, 4, 5); err != nil {
					t.Fatal(err)
				}
				if note.syncs != 0 {
					t.Errorf("appends synced the note %d times", note.syncs)
				}
				if err := change(l); err != nil {
					t.Fatal(err)
				}
				if err := l.Close(); err != nil {
					t.Fatal(err)
				}
				for _, left := range note.left {
					if err := os.WriteFile(filepath.Join(dir, noteFile), left, 0o600); err != nil {
						t.Fatal(err)
					}
					l := open()
					var e raft.Log
					if end := l.end; end != (entryID{}) && (l.GetLog(end.index, &e) != nil || e.Term != end.term) {
						t.Errorf("the note names entry %d of term %d, which the log does not hold", end.index, end.term)
					}
					if err := l.Close(); err != nil {
						t.Fatal(err)
					}
				}
			})
		}
	}
}

var errInjected = errors.New("injected: input/output error")

// rawLog is a store in memory below a Log.
type rawLog struct {
	*raft.InmemStore
	unreadable         map[uint64]error
	firstErr, storeErr error
	deletions, closes  int
}

func (r *rawLog) FirstIndex() (uint64, error) { return must(r.InmemStore.FirstIndex()), r.firstErr }

func (r *rawLog) GetLog(index uint64, into *raft.Log) error {
	if err := r.unreadable[index]; err != nil {
		return err
	}
	return r.InmemStore.GetLog(index, into)
}

func (r *rawLog) StoreLogs(logs []*raft.Log) error {
	if r.storeErr != nil {
		return r.storeErr
	}
	return r.InmemStore.StoreLogs(logs)
}

func (r *rawLog) DeleteRange(low, high uint64) error {
	r.deletions++
	return r.InmemStore.DeleteRange(low, high)
}

func (r *rawLog) Close() error { r.closes++; return nil }

func (r *rawLog) open() (logstore.Backend, error) { return r, nil }

// change replaces a stored entry behind the back of the Log.
func (r *rawLog) change(index uint64, f func(*raft.Log)) {
	l := new(raft.Log)
	_ = r.GetLog(index, l)
	_ = r.StoreLogs([]*raft.Log{l}) // the store keeps the pointer
	f(l)
}

// summedInMemory returns a log with the entries 3 to 5.
func summedInMemory(t *testing.T, dir string) (*Log, *rawLog) {
	t.Helper()
	r := &rawLog{InmemStore: raft.NewInmemStore(), unreadable: map[uint64]error{}}
	l := must(openSummed(dir, r.open))
	t.Cleanup(func() { _ = l.Close() })
	if err := l.StoreLogs(entries(1, 3, 5)); err != nil {
		t.Fatal(err)
	}
	return l, r
}

func TestDamagedEntriesAreLost(t *testing.T) {
	changed := func(f func(*raft.Log)) func(*rawLog, uint64) { return func(r *rawLog, i uint64) { r.change(i, f) } }
	for name, c := range map[string]struct {
		harm func(r *rawLog, index uint64)
		lost bool
	}{
		"of a release without checksums": {changed(func(l *raft.Log) { l.AppendedAt = time.Unix(1e9, 0) }), false},
		"other data":                     {changed(func(l *raft.Log) { l.Data = nil }), true},
		"a checksum of zero":             {changed(func(l *raft.Log) { l.AppendedAt = sumAsTime(0) }), true},
		"an intact entry of elsewhere":   {changed(func(l *raft.Log) { l.Index = 9; l.AppendedAt = sumAsTime(sumOf(l)) }), true},
		"missing":                        {func(r *rawLog, i uint64) { r.unreadable[i] = raft.ErrLogNotFound }, true},
		"unreadable":                     {func(r *rawLog, i uint64) { r.unreadable[i] = errInjected }, true},
	} {
		l, r := summedInMemory(t, t.TempDir())
		var want []uint64
		for _, index := range []uint64{3, 5} {
			c.harm(r, index)
			if err := l.GetLog(index, &raft.Log{}); logstore.IsLost(err) != c.lost || (err != nil) != c.lost || errors.Is(err, raft.ErrLogNotFound) {
				t.Errorf("%s: entry %d: %v", name, index, err)
			}
			if c.lost {
				want = append(want, index)
			}
		}
		if d, err := l.Damage(0); err != nil || !slices.Equal(d.Lost, want) {
			t.Errorf("%s: lost are %v, want %v; error %v", name, d.Lost, want, err)
		}
	}
}

// An entry beyond the log's ends is absent only if the store says so: the ends themselves may be unreadable.
func TestEntriesBeyondTheEnds(t *testing.T) {
	l, r := summedInMemory(t, t.TempDir())
	for _, index := range []uint64{2, 6} {
		if err := l.GetLog(index, &raft.Log{}); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("entry %d: %v", index, err)
		}
		r.unreadable[index] = errInjected
		if err := l.GetLog(index, &raft.Log{}); !logstore.IsLost(err) {
			t.Errorf("unreadable entry %d: %v", index, err)
		}
	}
}

func TestNoteOutlastsACompactionAndCountsOnlyIfIntact(t *testing.T) {
	dir := t.TempDir()
	l, r := summedInMemory(t, dir)
	if err := l.DeleteRange(3, 4); err != nil {
		t.Fatal(err)
	}
	whole := must(os.ReadFile(filepath.Join(dir, noteFile)))
	flipped := slices.Clone(whole)
	flipped[8] ^= 2
	for note, want := range map[string]uint64{string(whole): 5, string(flipped): 0, string(whole[:16]): 0} {
		if err := os.WriteFile(filepath.Join(dir, noteFile), []byte(note), 0o600); err != nil {
			t.Fatal(err)
		}
		l := must(openSummed(dir, r.open))
		if d, err := l.Damage(0); errors.Join(err, l.Close()) != nil || d.EndIndex != want {
			t.Errorf("with the note %x the log ends at %d, want %d; error %v", note, d.EndIndex, want, err)
		}
	}
}

func TestLogDoesNotOpenWithoutADurableNote(t *testing.T) {
	link := func(t *testing.T, dir, target string) string {
		if err := os.Symlink(target, filepath.Join(dir, noteFile)); err != nil {
			t.Skip(err)
		}
		return dir
	}
	for name, prepare := range map[string]func(t *testing.T, dir string) string{
		"it cannot be created": func(t *testing.T, dir string) string { return link(t, dir, filepath.Join(dir, "missing", "note")) },
		"it cannot be synced": func(t *testing.T, dir string) string {
			if forgetCached(os.DevNull) == nil {
				t.Skip("this system can sync the null device")
			}
			return link(t, dir, os.DevNull)
		},
		// The note's path is cleaned, but that of the directory is not.
		"its name cannot be synced": func(_ *testing.T, dir string) string { return dir + "/missing/.." },
	} {
		t.Run(name, func(t *testing.T) {
			r := &rawLog{}
			if _, err := openSummed(prepare(t, t.TempDir()), r.open); err == nil || r.closes != 1 {
				t.Errorf("error %v; the store was closed %d times", err, r.closes)
			}
		})
	}
}

type failingNote struct {
	noteStore
	write, sync error
}

func (n failingNote) WriteAt(b []byte, _ int64) (int, error) { return len(b), n.write }
func (n failingNote) Sync() error                            { return n.sync }

// The note must never name an entry that was not stored, or that was deleted.
func TestFailuresKeepTheNoteTrue(t *testing.T) {
	cut := func(l *Log) error { return l.Cut(4) }
	for name, c := range map[string]struct {
		harm func(*Log, *rawLog)
		call func(*Log) error
	}{
		"an append":        {func(_ *Log, r *rawLog) { r.storeErr = errInjected }, func(l *Log) error { return l.StoreLogs(entries(1, 6, 6)) }},
		"the note's write": {func(l *Log, _ *rawLog) { l.note = failingNote{l.note, errInjected, nil} }, cut},
		"the note's sync":  {func(l *Log, _ *rawLog) { l.note = failingNote{l.note, nil, errInjected} }, cut},
		"the ends, in Cut": {func(_ *Log, r *rawLog) { r.firstErr = errInjected }, cut},
		"the ends, in Damage": {func(_ *Log, r *rawLog) { r.firstErr = errInjected }, func(l *Log) error {
			_, err := l.Damage(0)
			return err
		}},
	} {
		l, r := summedInMemory(t, t.TempDir())
		c.harm(l, r)
		if err := c.call(l); !errors.Is(err, errInjected) || l.end.index != 5 || r.deletions > 0 {
			t.Errorf("failure of %s: error %v, noted end %d, %d deletions", name, err, l.end.index, r.deletions)
		}
	}
}

func TestCutDeletesOnlyWhatIsThere(t *testing.T) {
	l, r := summedInMemory(t, t.TempDir())
	for _, c := range []struct {
		index, last uint64
		deletions   int
	}{{6, 5, 0}, {5, 4, 1}, {0, 0, 2}, {0, 0, 2}} {
		if err := l.Cut(c.index); err != nil || must(l.LastIndex()) != c.last || r.deletions != c.deletions {
			t.Errorf("%+v: error %v, last %d, %d deletions", c, err, must(l.LastIndex()), r.deletions)
		}
	}
}
