package versions

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestCheckNext(t *testing.T) {
	for _, c := range []struct{ past, next, refusal string }{
		{"1 2", "3", ""},
		{"1 2", "2", ""},
		{"2 1", "1", ""},
		{"2027.2", "2027.1", ""},
		{"2", "1", `older than version "2"`},
		{"3 1", "2", `older than version "3"`},
		{"3 9071523", "2", `older than version "3"`},
		{"1 2 1", "3", `gone back from version "2" to "1"`},
		{"1 2 1 3", "4", ""},
		{"1 2 1", "2", `before version "1"`},
		{"2027.1 2027.2", "2027.1", `before version "2027.2"`},
		{" blue", "", `before version "blue"`},
	} {
		var w Writers
		for v := range strings.SplitSeq(c.past, " ") {
			w = w.With(v)
		}
		if err := w.CheckNext(c.next); (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
			t.Errorf("%q after %q: %v", c.next, w, err)
		}
	}
}

func TestWritersAreBounded(t *testing.T) {
	var w Writers
	for i := range WritersMax {
		w = w.With(fmt.Sprint("build ", i))
	}
	full := slices.Clone(w)
	if again := w.With("build 0"); len(again) != WritersMax || again[0] != "build 1" {
		t.Errorf("after a return: %q", again)
	}
	if more := w.With("next"); len(more) != WritersMax || slices.Contains(more, "build 0") {
		t.Errorf("after one more: %q", more)
	}
	if !slices.Equal(w.Before("next"), w.With("next").Before("next")) {
		t.Error("a replica that has loaded a snapshot writes another one")
	}
	if !slices.Equal(w, full) {
		t.Error("the list was modified in place")
	}
}
