package oldstore

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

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
