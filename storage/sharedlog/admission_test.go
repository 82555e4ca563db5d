package sharedlog

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/storage/memfs"
)

func TestWhenASessionBegins(t *testing.T) {
	for name, x := range map[string]struct {
		change func(*Config)
		begins bool
	}{
		"allowed":            {func(c *Config) { c.Allowed = func() bool { return true } }, true},
		"not allowed":        {func(c *Config) { c.Allowed = func() bool { return false } }, false},
		"disk is too full":   {func(c *Config) { c.Free = func() (uint64, bool) { return block, true } }, false},
		"free space unknown": {func(c *Config) { c.Free = func() (uint64, bool) { return 0, false } }, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, memfs.New(), x.change).open()
			w, id := r.tryWriter()
			hasID, hasHead := id != ID{}, r.disk.Bytes(headPath(nodeDir)) != nil
			if hasID != x.begins || hasHead != x.begins || r.Stats().Err != nil {
				t.Errorf("%s: the writer has an ID: %t; there is a head: %t; error: %v", name, hasID, hasHead, r.Stats().Err)
			}
			if tryAppend(w, "first") != x.begins {
				t.Errorf("%s: the log takes a write: %t", name, !x.begins)
			}
		})
	}
}

func TestLargestWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, memfs.New(), nil).open()
		w, id := r.writer()
		largest := strings.Repeat("x", WriteBytesMax)
		if tryAppend(w, largest+"x") {
			t.Error("the log takes a write above the limit")
		}
		r.append(w, largest)
		r.expectDurable(id, largest)
	})
}

func TestFullLogRefusesWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const frames = 4
		r := newRig(t, memfs.New(), func(c *Config) { c.FileBytes = frames * 2 * block }).open()
		w, id := r.writer()
		var texts []string
		for i := range frames {
			texts = append(texts, fmt.Sprint(i))
			r.append(w, texts[i])
		}
		if tryAppend(w, "one more") {
			t.Error("the full log takes a write")
		}
		r.expectDurable(id, texts...)
	})
}
