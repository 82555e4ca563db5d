// Package display makes text fit to be shown. Text from users, machines and peers must not
// control the operator's terminal (display.go), and a message must not repeat a secret that was
// given in the wrong place (secrets.go). Both work where text is written out, so the code that
// makes a message needs no care. The package is not for data, such as values and backups.
package display

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"
)

// Text escapes what a terminal would obey or cannot show: control characters except newline and
// tab, characters that change the direction of writing, and bytes that are not UTF-8. Characters
// become \u001b, which means the same in a JSON string, so JSON keeps its value. Bytes become \xfe.
func Text(s string) string {
	var b strings.Builder
	copied := 0
	for i := 0; i < len(s); {
		if ' ' <= s[i] && s[i] <= '~' {
			i++
			continue
		}
		r, size := utf8.DecodeRuneInString(s[i:])
		switch {
		case r == utf8.RuneError && size == 1:
			fmt.Fprintf(&b, `%s\x%02x`, s[copied:i], s[i])
			copied = i + size
		case controls(r):
			fmt.Fprintf(&b, `%s\u%04x`, s[copied:i], r)
			copied = i + size
		}
		i += size
	}
	if copied == 0 {
		return s
	}
	return b.String() + s[copied:]
}

func controls(r rune) bool {
	if r <= unicode.MaxLatin1 {
		return unicode.IsControl(r) && r != '\n' && r != '\t'
	}
	return unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

var oneLine = strings.NewReplacer("\n", `\n`, "\t", `\t`)

// Cell is Text for a cell of a table: it also escapes newlines and tabs, with which a text could
// add rows and columns.
func Cell(s string) string { return oneLine.Replace(Text(s)) }

// Writer applies [Text] to everything that is written. It is safe for concurrent use.
type Writer struct {
	to io.Writer

	mu      sync.Mutex
	partial string // the beginning of a character, whose end may come with the next call
}

// NewWriter returns a Writer that writes to w. Call [Writer.Flush] at the end.
func NewWriter(w io.Writer) *Writer { return &Writer{to: w} }

// Write implements io.Writer.
func (w *Writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := w.partial + string(p)
	end := len(s)
	for i := max(0, end-utf8.UTFMax+1); i < end; i++ {
		if !utf8.FullRuneInString(s[i:]) {
			end = i
		}
	}
	w.partial = strings.Clone(s[end:])
	if _, err := io.WriteString(w.to, Text(s[:end])); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Flush writes the bytes of a character that has remained incomplete.
func (w *Writer) Flush() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.partial != "" {
		_, _ = io.WriteString(w.to, Text(w.partial)) // there is nowhere left to report an error
		w.partial = ""
	}
}

// Raw returns the writer below w if w is a [Writer], and otherwise w.
func Raw(w io.Writer) io.Writer {
	if escaping, ok := w.(*Writer); ok {
		return escaping.to
	}
	return w
}
