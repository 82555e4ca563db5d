package verify_test

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/plugins/verify"
)

func TestReadCorpus(t *testing.T) {
	got, err := verify.ReadCorpus(strings.NewReader("# orders\n \t# indented\n  \n{\"add\": 5}\n\nset greeting  hello \r\n\"\\x00\\xff\\n\"\n\"\" \nlast"))
	want := []string{`{"add": 5}`, "set greeting  hello ", "\x00\xff\n", "", "last"}
	if err != nil || !slices.EqualFunc(got, want, func(b []byte, s string) bool { return string(b) == s }) {
		t.Errorf("%q, %v", got, err)
	}
	if _, err := verify.ReadCorpus(strings.NewReader("one\n\"two\n")); err == nil || !strings.Contains(err.Error(), "line 2") {
		t.Errorf("a quoted string without its end: %v", err)
	}
}

func FuzzCorpus(f *testing.F) {
	f.Add([]byte("put a b"), []byte("\x00\n\""))
	f.Add([]byte("#"), []byte(""))
	f.Add([]byte("\" \u00a0\ufeff"), []byte("a\r"))
	f.Fuzz(func(t *testing.T, a, b []byte) {
		var file bytes.Buffer
		if err := verify.WriteCorpus(&file, "a comment\nof two lines", []verify.Text{a, b}); err != nil {
			t.Fatal(err)
		}
		back, err := verify.ReadCorpus(&file)
		if err != nil || !slices.EqualFunc(back, [][]byte{a, b}, bytes.Equal) {
			t.Errorf("%q and %q were read back as %q, %v", a, b, back, err)
		}
	})
}

func TestCommandsThatLookLikeCommentsAreQuoted(t *testing.T) {
	for _, command := range []string{" # a", "  "} {
		if got, err := verify.ReadCorpus(strings.NewReader(verify.Text(command).String())); err != nil || len(got) != 1 || string(got[0]) != command {
			t.Errorf("%q comes back as %q, %v", command, got, err)
		}
	}
}
