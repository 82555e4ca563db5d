package exactjson

import (
	"bytes"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// byteEscape plus an invalid byte is the surrogate that stands for that byte.
const byteEscape = 0xdc00

// The characters with a short escape, and the letters of those escapes.
const shortEscaped, shortEscapes = "\"\\\b\f\n\r\t/", `"\bfnrt/`

// isPlain has the ASCII characters that json.Marshal does not escape.
var isPlain = func() (plain [256]bool) {
	for c := ' '; c < utf8.RuneSelf; c++ {
		plain[c] = !strings.ContainsRune(`"\<>&`, c)
	}
	return plain
}()

func appendString(b []byte, s string) []byte {
	b = append(b, '"')
	for {
		n := plainPrefix(s)
		b, s = append(b, s[:n]...), s[n:]
		if s == "" {
			return append(b, '"')
		}
		r, size := utf8.DecodeRuneInString(s)
		if r == utf8.RuneError {
			r = byteEscape + rune(s[0])
		}
		b, s = appendEscape(b, r), s[size:]
	}
}

// plainPrefix returns how many bytes of s need no escape.
func plainPrefix(s string) (n int) {
	for n < len(s) {
		if isPlain[s[n]] {
			n++
			continue
		}
		r, size := utf8.DecodeRuneInString(s[n:])
		if size == 1 || r == '\u2028' || r == '\u2029' {
			break
		}
		n += size
	}
	return n
}

func appendEscape(b []byte, r rune) []byte {
	if i := strings.IndexRune(shortEscaped, r); i >= 0 {
		return append(b, '\\', shortEscapes[i])
	}
	const digits = "0123456789abcdef"
	return append(b, '\\', 'u', digits[r>>12], digits[r>>8&15], digits[r>>4&15], digits[r&15])
}

// unquote returns the bytes of a valid JSON string. They may be a part of its argument.
func unquote(quoted []byte) []byte {
	if inner := quoted[1 : len(quoted)-1]; bytes.IndexByte(inner, '\\') < 0 && utf8.Valid(inner) {
		return inner
	}
	text := make([]byte, 0, len(quoted))
	for rest := quoted[1 : len(quoted)-1]; len(rest) > 0; {
		r, size := utf8.DecodeRune(rest)
		if r == '\\' {
			r, size = unescape(rest)
		}
		if r >= byteEscape+0x80 && r <= byteEscape+0xff {
			text = append(text, byte(r))
		} else {
			text = utf8.AppendRune(text, r)
		}
		rest = rest[size:]
	}
	return text
}

// unescape reads the escape, or the surrogate pair, at the start of b.
func unescape(b []byte) (r rune, size int) {
	if b[1] != 'u' {
		return rune(shortEscaped[strings.IndexByte(shortEscapes, b[1])]), 2
	}
	r = hexRune(b[2:6])
	if bytes.HasPrefix(b[6:], []byte(`\u`)) {
		if pair := utf16.DecodeRune(r, hexRune(b[8:12])); pair != utf8.RuneError {
			return pair, 12
		}
	}
	return r, 6
}

func hexRune(digits []byte) rune {
	n, _ := strconv.ParseUint(string(digits), 16, 16) // the JSON is valid
	return rune(n)
}

// measure returns the length and the nesting depth of the valid JSON value at the start of text.
func measure(text []byte) (length, depth int) {
	if c := text[0]; c != '"' && c != '{' && c != '[' {
		if end := bytes.IndexAny(text, ",]} \t\r\n"); end >= 0 {
			return end, 0
		}
		return len(text), 0
	}
	for i, open := 0, 0; ; i++ {
		switch text[i] {
		case '"':
			for i++; text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
		case '{', '[':
			open++
			depth = max(depth, open)
		case '}', ']':
			open--
		}
		if open == 0 {
			return i + 1, depth
		}
	}
}
