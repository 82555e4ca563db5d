//go:build unix

package suite

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"
)

// savedByPeople copies the TLS files as editors and shells leave them. The authority is joined to another.
func savedByPeople(t *testing.T, s settings, otherCA string) settings {
	read := func(path string) string {
		b, err := os.ReadFile(path)
		check(t, err)
		return string(b)
	}
	save := func(text string) string {
		path := filepath.Join(t.TempDir(), "größe (copy 2).PEM")
		check(t, os.WriteFile(path, []byte(text), 0o600))
		return path
	}
	joined := "\ufeff" + strings.TrimSpace(read(otherCA)) + read(s.CA)
	wide, err := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune(strings.ReplaceAll(joined, "\n", "\r\n"))))
	check(t, err)
	s.CA = save(string(wide))
	s.Cert = save("  " + strings.ReplaceAll(read(s.Cert), "\n", " \n\n  "))
	s.Key = save("\ufeff" + strings.ReplaceAll(read(s.Key), "\n", "\r"))
	return s
}
