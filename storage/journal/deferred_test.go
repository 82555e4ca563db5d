package journal

import (
	"os"
	"testing"

	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

func TestOverlayCopiesWhatBothCover(t *testing.T) {
	for pos, want := range map[uint64]string{6: "....", 8: "....", 9: "b...", 10: "ab..", 13: "...a", 14: "....", 20: "...."} {
		b := []byte("....")
		if overlay(b, 10, sharedlog.Write{Pos: pos, Data: []byte("ab")}); string(b) != want {
			t.Errorf("a write at %d gives %q, expected %q", pos, b, want)
		}
	}
}

func TestDeferredBytesNeedNoDisk(t *testing.T) {
	fs := memfs.New()
	fs.Put("seg", []byte("01"))
	f, err := fs.OpenFile("seg", os.O_RDONLY)
	if err != nil {
		t.Fatal(err)
	}
	g := &segment{f: f}
	g.deferred.add(2, [][]byte{[]byte("234")})
	for pos, want := range []string{"01", "12", "23", "34"} {
		if pos == 2 {
			fs.Detach()
		}
		b := make([]byte, 2)
		if err := g.readAt(b, uint64(pos)); err != nil || string(b) != want {
			t.Errorf("at %d: %q, %v", pos, b, err)
		}
	}
}

type shortWriter struct{ File }

func (shortWriter) WritevAt([][]byte, int64) (int, error) { return 1, nil }

func TestShortWriteIsAnError(t *testing.T) {
	g := &segment{f: shortWriter{}}
	if g.write([][]byte{{1, 2}}, 0) == nil {
		t.Error("half of a write counts as written")
	}
}
