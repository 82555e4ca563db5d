package journal_test

import (
	"bytes"
	"encoding/hex"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

var update = flag.Bool("update", false, "write the golden vectors again: only correct together with a new format version")

const vectors = "testdata/vectors.txt"

// golden creates a directory with examples of all that the journal stores. The bytes of
// its files are always the same.
func golden(t *testing.T) (*owner, *memfs.FS) {
	o, fs := formatted(t)
	o.conf.IdleAfter = time.Hour
	o.open()
	synctest.Wait()
	c := newChain()
	o.store(c.write(1, []byte("one, the first")), c.write(1, nil))
	o.store(vsr.Write{Kind: vsr.WriteRecord, Record: record(2)})
	o.store(c.write(2, bytes.Repeat([]byte("three"), 20)))
	o.takeSnapshot(2, []byte("state"))
	synctest.Wait()
	o.close()
	return o, fs
}

// dump prints the non-zero bytes of every file, 32 in a line.
func dump(t *testing.T, fs *memfs.FS) string {
	var b strings.Builder
	for _, name := range filesOf(t, fs) {
		data := fs.Bytes(name)
		fmt.Fprintf(&b, "%s %d\n", name, len(data))
		for off := 0; off < len(data); off += 32 {
			if line := data[off:min(off+32, len(data))]; slices.ContainsFunc(line, func(x byte) bool { return x != 0 }) {
				fmt.Fprintf(&b, "  %d %x\n", off, line)
			}
		}
	}
	return b.String()
}

// parseDump returns the disk that was dumped.
func parseDump(t *testing.T, text string) *memfs.FS {
	fs := memfs.New()
	name, data := "", []byte(nil)
	put := func() {
		if name != "" {
			fs.Put(name, data)
		}
	}
	for line := range strings.Lines(text) {
		f := strings.Fields(line)
		if !strings.HasPrefix(line, "  ") {
			put()
			n, err := strconv.Atoi(f[1])
			if err != nil {
				t.Fatal(err)
			}
			name, data = f[0], make([]byte, n)
			continue
		}
		n, err := strconv.Atoi(f[0])
		if err != nil {
			t.Fatal(err)
		}
		b, err := hex.DecodeString(f[1])
		if err != nil {
			t.Fatal(err)
		}
		copy(data[n:], b)
	}
	put()
	return fs
}

// TestVectors: the bytes on disk are the same as in earlier releases, and directories
// of earlier releases can be read.
func TestVectors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := golden(t)
		got := dump(t, fs)
		if *update {
			if err := os.WriteFile(vectors, []byte(got), 0o644); err != nil {
				t.Fatal(err)
			}
		}
		want, err := os.ReadFile(vectors)
		if err != nil {
			t.Fatal(err)
		}
		if got != string(want) {
			t.Error("the bytes on disk differ from those in " + vectors)
		}
		first, err := os.ReadFile("testdata/vectors-first.txt") // by a release that did not yet record the log's end in the boot file
		if err != nil {
			t.Fatal(err)
		}
		for _, dumped := range []string{string(want), string(first)} {
			checkGolden(t, o.onDisk(parseDump(t, dumped)))
		}
	})
}

func checkGolden(t *testing.T, o *owner) {
	t.Helper()
	found := o.open()
	defer o.close()
	if got := ops(&found.State); !slices.Equal(got, []int{1, 2, 3}) || found.State.Record.View != 2 || found.Boot != 2 || len(found.State.Snapshots) != 1 {
		t.Errorf("found %v, %+v", got, found)
	}
	b, err := o.j.Body(1, found.State.Slots[0].Checksum)
	if err != nil || string(b) != "one, the first" {
		t.Errorf("read %q: %v", b, err)
	}
	o.checkSnapshot(found.State.Snapshots[0], []byte("state"))
}

// TestInspect: Inspect prints intact and damaged directories, and changes nothing.
func TestInspect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, fs := golden(t)
		inspect := func(want ...string) {
			t.Helper()
			before := dump(t, fs)
			var out strings.Builder
			if err := journal.Inspect(fs, "r", &out); err != nil {
				t.Fatal(err)
			}
			for _, w := range want {
				if !strings.Contains(out.String(), w) {
					t.Errorf("the output lacks %q:\n%s", w, out.String())
				}
			}
			if dump(t, fs) != before {
				t.Error("Inspect changed a file")
			}
		}
		inspect(`node "n1" replica 7`, "opened 1 times", "view 2", "good record 1: op 1 view 1", "mark: synced up to", "3 readable, 0 not", "snapshot at op 2")
		w := (&writtenLog{o: o, fs: fs}).locate()
		w.flip(0, inBody)
		w.flip(1, inPrefix)
		fs.Flip("r/record", 40, 1)
		fs.Flip("r/snap/0000000000000002.snap", 2, 1)
		inspect("DAMAGED record 1: op 1 ", "DAMAGED record 2: op 2 ", "record: copy 1: DAMAGED", "snapshot 0000000000000002.snap: DAMAGED", "1 readable, 2 not")
		o.open() // Inspect must also work while the journal is open
		inspect("opening 2 found the end at", "1 readable, 2 not")
		o.store(vsr.Write{Kind: vsr.WriteHeal})
		o.close()
		inspect("settled damage: records 1 to 2")
		bothCopies("r/format")(fs)
		bothCopies("r/boot")(fs)
		inspect("format: copy 2: DAMAGED", "according to a segment: cluster 01020300", "1 readable, 2 not")
		if err := journal.Inspect(fs, "elsewhere", &strings.Builder{}); err == nil {
			t.Error("Inspect did not fail for a missing directory")
		}
	})
}
