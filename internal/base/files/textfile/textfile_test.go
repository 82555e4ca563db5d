package textfile_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/diarchy/diarchy/internal/base/files/textfile"
)

func write(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func inUTF16(text string, low, high int) string {
	var b []byte
	for _, u := range utf16.Encode([]rune("\ufeff" + text)) {
		pair := [2]byte{}
		pair[low], pair[high] = byte(u), byte(u>>8)
		b = append(b, pair[:]...)
	}
	return string(b)
}

func TestEncodingsAndLineEndings(t *testing.T) {
	const text = "name = \"a\"\n# Größe 𝄞\n"
	for how, content := range map[string]string{
		"as it is":             text,
		"byte order mark":      "\ufeff" + text,
		"Windows line ends":    strings.ReplaceAll(text, "\n", "\r\n"),
		"old Mac line ends":    strings.ReplaceAll(text, "\n", "\r"),
		"UTF-16 little endian": inUTF16(strings.ReplaceAll(text, "\n", "\r\n"), 0, 1),
		"UTF-16 big endian":    inUTF16(text, 1, 0),
	} {
		if got, err := textfile.Read(write(t, content), 1000); got != text || err != nil {
			t.Errorf("%s: %q, %v", how, got, err)
		}
	}
}

func TestErrorsNameTheProblem(t *testing.T) {
	const encoding = "not text in UTF-8, or in UTF-16 with a byte order mark"
	for content, want := range map[string]string{
		"\xff\xfe\x00\x00a\x00\x00\x00": encoding, // UTF-32
		"\xff\xfea":                     encoding, // ends within a character
		"\xff\xfe\x3d\xd8a\x00":         encoding, // half a surrogate pair
		"a\x00b\x00":                    encoding, // no mark
		strings.Repeat("a", 21):         "over the limit of 20",
	} {
		_, err := textfile.Read(write(t, content), 20)
		var pe *fs.PathError
		if !errors.As(err, &pe) || !strings.Contains(pe.Err.Error(), want) {
			t.Errorf("%q: %v, expected %q", content, err, want)
		}
	}
}

// The parser of a transaction must see these bytes to refuse them.
func TestInvalidUTF8IsNotReplaced(t *testing.T) {
	for _, mark := range []string{"", "\ufeff"} {
		if got, err := textfile.Text([]byte(mark + "M\xfcller")); got != "M\xfcller" || err != nil {
			t.Errorf("with the mark %q: %q, %v", mark, got, err)
		}
	}
}

func TestSecrets(t *testing.T) {
	const one, two = "0123456789abcdef", "fedcba9876543210"
	for content, want := range map[string][]string{
		"\ufeff tok en \r\n\r\n":              {"tok en"},
		"\n":                                  nil,
		one + "\n" + two + "\n":               {one, two},
		"# new\r\n" + one + "\r\n\r\n " + two: {one, two},
		one + "\n\ufeff" + two:                {one, two},
		"# none yet\n#\n":                     nil,
		"# put the token here\n":              nil,
		"\ufeff\r\n #" + one:                  nil,
	} {
		path := write(t, content)
		if got, err := textfile.ReadSecrets(path); !slices.Equal(got, want) || err != nil {
			t.Errorf("%q: %q, %v; expected %q", content, got, err, want)
		}
		first := ""
		if len(want) > 0 {
			first = want[0]
		}
		if got, err := textfile.ReadSecret(path); got != first || err != nil {
			t.Errorf("%q: the first is %q, %v; expected %q", content, got, err, first)
		}
	}
	for _, line := range []string{"admin token:", "The token of the administrator"} {
		if _, err := textfile.ReadSecrets(write(t, line+"\n"+one)); err == nil || !strings.Contains(err.Error(), "line 1 is not a token") {
			t.Errorf("%q above the token: %v", line, err)
		}
	}
}
