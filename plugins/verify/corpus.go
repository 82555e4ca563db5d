package verify

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"strconv"
	"unicode/utf8"

	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// lineBytesMax is the length of the longest line in a corpus: the largest command with
// every byte escaped.
const lineBytesMax = 4*fsmpb.EntryBytesMax + 2

// ReadCorpus reads one command a line. A line that begins with a double quote is a Go
// string, for commands with line breaks or unprintable bytes. A line that begins with
// # is a comment, also if it is indented. Blank lines are ignored.
func ReadCorpus(r io.Reader) ([][]byte, error) {
	var commands [][]byte
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, lineBytesMax)
	for n := 1; lines.Scan(); n++ {
		line := bytes.TrimSuffix(lines.Bytes(), []byte("\r"))
		switch {
		case isIgnored(line):
		case line[0] == '"' && !utf8.Valid(line): // Unquote would replace the bytes
			return nil, fmt.Errorf(`line %d is not UTF-8: save the file as UTF-8, or write bytes like \xfc`, n)
		case line[0] == '"':
			command, err := strconv.Unquote(string(bytes.TrimSpace(line)))
			if err != nil {
				return nil, fmt.Errorf("line %d begins with \" but is not a Go string: %.60s", n, line)
			}
			commands = append(commands, []byte(command))
		default:
			commands = append(commands, bytes.Clone(line))
		}
	}
	return commands, lines.Err()
}

// isIgnored reports whether a line is blank or a comment.
func isIgnored(line []byte) bool {
	line = bytes.TrimSpace(line)
	return len(line) == 0 || line[0] == '#'
}

// WriteCorpus writes commands in the format of ReadCorpus, after a comment.
func WriteCorpus(w io.Writer, comment string, commands []Text) error {
	out := bufio.NewWriter(w)
	for line := range bytes.Lines([]byte(comment)) {
		fmt.Fprintf(out, "# %s\n", bytes.TrimSpace(line))
	}
	for _, c := range commands {
		fmt.Fprintln(out, c)
	}
	return out.Flush()
}

// Text is a command that prints as a line of a corpus.
type Text []byte

func (t Text) String() string {
	if isLine(t) {
		return string(t)
	}
	return strconv.Quote(string(t))
}

// MarshalText implements encoding.TextMarshaler.
func (t Text) MarshalText() ([]byte, error) { return []byte(t.String()), nil }

// isLine reports whether a command can be written unquoted.
func isLine(c []byte) bool {
	if isIgnored(c) || c[0] == '"' || !utf8.Valid(c) {
		return false
	}
	return !bytes.ContainsFunc(c, func(r rune) bool { return !strconv.IsPrint(r) })
}
