// Package textfile reads files written by people: configurations, keys, tokens,
// certificates. It accepts the encodings and line endings of common editors. For any other
// file, the error says what is wrong with the file.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ErrEncoding means that a file is binary, in another encoding, or damaged.
var ErrEncoding = errors.New("the file is not text in UTF-8, or in UTF-16 with a byte order mark: save it as UTF-8")

// Read returns a file's text with "\n" line endings and without a byte order mark. It
// refuses files longer than bytesMax. Every error is an *fs.PathError. A caller whose
// message already names the file can unwrap the error.
func Read(path string, bytesMax int64) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	fail := func(err error) (string, error) {
		if _, ok := errors.AsType[*fs.PathError](err); ok {
			return "", err
		}
		return "", &fs.PathError{Op: "read", Path: path, Err: err}
	}
	b, err := io.ReadAll(io.LimitReader(f, bytesMax+1))
	if err != nil {
		return fail(err)
	}
	if int64(len(b)) > bytesMax {
		return fail(fmt.Errorf("the file is over the limit of %d bytes for this kind of file", bytesMax))
	}
	text, err := Text(b)
	if err != nil {
		return fail(err)
	}
	return text, nil
}

// Text is [Read] for a file that has come another way, such as through standard input.
func Text(b []byte) (string, error) {
	b, err := Decode(b)
	if err != nil {
		return "", err
	}
	if bytes.IndexByte(b, 0) >= 0 {
		return "", ErrEncoding
	}
	return strings.ReplaceAll(string(b), "\n\ufeff", "\n"), nil // files that were joined have several marks
}

// TrimLines removes the spaces around each line, which come with text from a mail or a web page.
func TrimLines(text string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		b.WriteString(strings.TrimSpace(line) + "\n")
	}
	return b.String()
}

// ReadSecrets reads a file of tokens, one in each line. It ignores blank lines, and comment
// lines that begin with '#'. It returns nothing for a file without other lines.
//
// In a file with a single line, any other text is a token. In longer files, each line must
// look like a token. Otherwise a heading above the token would be a second valid token that
// is easy to guess.
func ReadSecrets(path string) ([]string, error) {
	text, err := Read(path, SecretFileBytesMax)
	if err != nil {
		return nil, err
	}
	return Secrets(path, text)
}

// Secrets is [ReadSecrets] for a file that has been read.
func Secrets(path, text string) ([]string, error) {
	if text = strings.TrimSpace(text); text == "" {
		return nil, nil
	}
	if !strings.Contains(text, "\n") && text[0] != '#' {
		return []string{text}, nil
	}
	var tokens []string
	number := 0
	for line := range strings.Lines(text) {
		number++
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		if len(line) < SecretBytesMin || strings.ContainsAny(line, " \t") {
			return nil, &fs.PathError{Op: "read", Path: path, Err: fmt.Errorf(
				"line %d is not a token: in a file with several lines each token needs at least %d characters and no spaces", number, SecretBytesMin)}
		}
		tokens = append(tokens, line)
	}
	return tokens, nil
}

// IsOneComment reports whether a file of tokens has only one line, which is a comment. Earlier
// releases took that line for a token, so a node must still start with such a file.
func IsOneComment(path string) bool {
	text, _ := Read(path, SecretFileBytesMax)
	text = strings.TrimSpace(text)
	return strings.HasPrefix(text, "#") && !strings.Contains(text, "\n")
}

// ReadSecret returns the first token of a file, or "" if there is none.
func ReadSecret(path string) (string, error) {
	tokens, err := ReadSecrets(path)
	if len(tokens) == 0 {
		return "", err
	}
	return tokens[0], nil
}

// SecretBytesMin is the length below which a token is easy to guess.
const SecretBytesMin = 16

// SecretFileBytesMax limits a file of tokens.
const SecretFileBytesMax = 16 << 10

// Decode converts text to UTF-8 without a byte order mark and with "\n" line endings.
// Text in UTF-8, or without a mark, is not checked.
func Decode(b []byte) ([]byte, error) {
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), b)
	// The decoder turns half a character into U+FFFD, and reads UTF-32 as UTF-16 with NULs.
	isConverted := !bytes.HasSuffix(b, text)
	if err != nil || isConverted && bytes.ContainsAny(text, "\ufffd\x00") {
		return nil, ErrEncoding
	}
	return lines(text), nil
}

// lines converts line endings to "\n". A "\r" without a "\n" counts as a line ending only
// if the text contains no "\n" at all.
func lines(b []byte) []byte {
	if !bytes.Contains(b, []byte("\n")) {
		return bytes.ReplaceAll(b, []byte("\r"), []byte("\n"))
	}
	return bytes.ReplaceAll(b, []byte("\r\n"), []byte("\n"))
}
