package envelope

import (
	"bytes"
	"encoding/json"
	"unicode/utf8"
)

// StrictName returns the name of a request, for access control. It fails unless every JSON parser would read the same
// name. For example, of two members with one name Python and JavaScript keep the last, and Go rejects both.
func StrictName(request []byte) (name string, ok bool) {
	key, args, ok := Split(request)
	// A quote means that the key was not one string. Go replaces invalid UTF-8 and half a surrogate pair, and others do not.
	isUnclear := func(r rune) bool { return r < ' ' || r == '"' || r == utf8.RuneError }
	if !ok || bytes.ContainsFunc(key, isUnclear) || !utf8.Valid(args) || !json.Valid(args) {
		return "", false
	}
	return string(key), true
}
