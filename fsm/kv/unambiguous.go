package kv

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// The checks in this file refuse text that Go's decoders would change silently. They replace what
// is no character by U+FFFD, so that different keys become one, and drop a field that is repeated.

// checkUTF8 refuses text in another encoding, such as Latin-1.
func checkUTF8(text string) error {
	for i, r := range text {
		if r == utf8.RuneError && !strings.HasPrefix(text[i:], "\uFFFD") {
			return invalid(`line %d is not UTF-8: save the text as UTF-8; if the byte itself is meant, write \x%02x within quotes, or in JSON use key_base64 and value`,
				1+strings.Count(text[:i], "\n"), text[i])
		}
	}
	return nil
}

// checkSurrogates refuses half a character of UTF-16, such as \ud83d alone, in valid JSON.
func checkSurrogates(b []byte) error {
	unit := func(at int) rune {
		if at+6 > len(b) || b[at] != '\\' || b[at+1] != 'u' {
			return 0
		}
		n, _ := strconv.ParseUint(string(b[at+2:at+6]), 16, 16)
		return rune(n)
	}
	for i := 0; i < len(b); i++ {
		if b[i] != '\\' {
			continue
		}
		if first := unit(i); utf16.IsSurrogate(first) {
			if utf16.DecodeRune(first, unit(i+6)) == utf8.RuneError {
				return invalid("%s is half a character: for bytes that are not UTF-8, use key_base64 and value", b[i:i+6])
			}
			i += 6
		}
		i++
	}
	return nil
}

// checkFields refuses an object with the same field twice, and anything after the value. b must
// begin with JSON that has been decoded, which bounds the depth and the number of fields.
func checkFields(b []byte) error {
	d := json.NewDecoder(bytes.NewReader(b))
	if field := repeatedField(d); field != "" {
		return invalid("the field %q is there twice in one object", field)
	}
	if len(bytes.TrimSpace(b[d.InputOffset():])) > 0 {
		return invalid("something follows the transaction")
	}
	return nil
}

// repeatedField reads one value, and returns the first field that an object in it has twice.
func repeatedField(d *json.Decoder) string {
	open, _ := d.Token()
	if open != json.Delim('{') && open != json.Delim('[') {
		return ""
	}
	var seen []string
	for d.More() {
		if open == json.Delim('{') {
			token, _ := d.Token()
			field, _ := token.(string)
			for _, earlier := range seen {
				if strings.EqualFold(earlier, field) { // as the decoder compares them
					return field
				}
			}
			seen = append(seen, field)
		}
		if field := repeatedField(d); field != "" {
			return field
		}
	}
	_, _ = d.Token()
	return ""
}
