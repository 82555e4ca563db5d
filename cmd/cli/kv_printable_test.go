package cli

import (
	"strconv"
	"strings"
	"testing"
)

func TestPrintableIsTheStartOfTheWholeTextQuoted(t *testing.T) {
	for _, part := range []string{"a", "é", "\xff", "\n", "\ufffd"} {
		for _, end := range []string{"", `"`, "\xc3", "\u200b"} {
			for n := range 70 {
				text := strings.Repeat(part, n) + end
				want := text
				if q := strconv.Quote(text); q != `"`+text+`"` || text == "" {
					want = q
				}
				if r := []rune(want); len(r) > 64 {
					want = string(r[:64]) + "…"
				}
				if got := printable(text); got != want {
					t.Fatalf("%q is shown as %s, expected %s", text, got, want)
				}
			}
		}
	}
}
