package resultlog

import (
	"bytes"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage/memfs"
)

func TestLaterRecordsReplaceEarlierOnes(t *testing.T) {
	disk := memfs.New()
	l := Open(disk, "results")
	write := func(data string, positions ...engine.Position) {
		for _, at := range positions {
			l.Add(Entry{at, 7}, []byte(data))
		}
		if _, err := l.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(want string) {
		t.Helper()
		for _, reader := range []*Log{l, Open(disk, "results")} {
			got := bytes.Repeat([]byte("-"), len(want))
			for at := range got {
				if data, ok := reader.Find(Entry{engine.Position(at + 1), 7}); ok {
					got[at] = data[0]
				}
			}
			if string(got) != want {
				t.Errorf("%s, want %s", got, want)
			}
		}
	}
	write("a", 1, 3)
	write(strings.Repeat("b", segmentBytes), 4)
	write("c", 5, 6)
	expect("a-abcc")
	if _, ok := l.Find(Entry{1, 8}); ok {
		t.Error("another entry at the same position has a record")
	}
	write("d", 3)
	l.Prune(1)
	expect("a-d---")
	l.Prune(3)
	expect("--d---")
	if err := l.Clear(); err != nil {
		t.Fatal(err)
	}
	expect("------")
}

func TestDamageLosesRecordsAndChangesNone(t *testing.T) {
	var l Log
	l.Add(Entry{1, 1}, []byte("one"))
	l.Add(Entry{2, 2}, []byte("two"))
	for i := range l.pending {
		flipped := bytes.Clone(l.pending)
		flipped[i] ^= 0x81
		for _, b := range [][]byte{flipped, l.pending[:i], append(l.pending[:i:i], make([]byte, 99)...)} {
			if got := parse(b); len(got) != 2*i/len(l.pending) || len(got) == 1 && string(got[Entry{1, 1}]) != "one" {
				t.Errorf("damage at byte %d: %v", i, got)
			}
		}
	}
}
