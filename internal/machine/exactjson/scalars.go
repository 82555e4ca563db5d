package exactjson

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"reflect"
	"strconv"
	"time"
	"unicode/utf8"
)

// setScalar decodes the usual spelling of a simple value, which is most of a state, without the setup that each call of
// encoding/json costs. If it returns false, it has changed nothing, and that package must decide.
func setScalar(v reflect.Value, info *typeInfo, text []byte) bool {
	if info.isTime {
		var t time.Time
		if !isVerbatim(text) || t.UnmarshalJSON(text) != nil {
			return false
		}
		*v.Addr().Interface().(*time.Time) = canonical(t)
		return true
	}
	if info.unmarshaler != noMethod {
		return false
	}
	switch kind := v.Kind(); {
	case kind == reflect.String:
		switch {
		case v.Type() == numberType:
			return false
		case isVerbatim(text):
			v.SetString(string(text[1 : len(text)-1]))
		case hasOrdinaryEscapes(text):
			v.SetString(string(unquote(text)))
		default:
			return false
		}
	case v.CanInt():
		n, err := strconv.ParseInt(string(text), 10, 64)
		if err != nil || !beginsAsNumber(text) || v.OverflowInt(n) {
			return false
		}
		v.SetInt(n)
	case v.CanUint():
		n, err := strconv.ParseUint(string(text), 10, 64)
		if err != nil || !beginsAsNumber(text) || v.OverflowUint(n) {
			return false
		}
		v.SetUint(n)
	case v.CanFloat():
		f, err := strconv.ParseFloat(string(text), v.Type().Bits())
		if err != nil || !json.Valid(text) {
			return false
		}
		v.SetFloat(f)
	case kind == reflect.Bool && (string(text) == "true" || string(text) == "false"):
		v.SetBool(text[0] == 't')
	case string(text) == "null" && (kind == reflect.Pointer || kind == reflect.Map || kind == reflect.Slice):
		v.SetZero()
	case v.Type() == bytesType && isVerbatim(text):
		data, err := base64.StdEncoding.AppendDecode([]byte{}, text[1:len(text)-1])
		if err != nil {
			return false
		}
		v.SetBytes(data)
	default:
		return false
	}
	return true
}

var bytesType = reflect.TypeFor[[]byte]()

// beginsAsNumber rules out the integers that strconv takes and JSON does not: those with a plus sign or a leading zero.
func beginsAsNumber(text []byte) bool {
	if text[0] == '-' {
		return text[1] != '0'
	}
	return text[0] != '+' && (text[0] != '0' || len(text) == 1)
}

// hasOrdinaryEscapes reports whether a text is a valid JSON string without surrogates, which unquote reads in its own way.
func hasOrdinaryEscapes(text []byte) bool {
	return bytes.HasPrefix(text, []byte(`"`)) && bytes.HasSuffix(text, []byte(`"`)) &&
		!bytes.Contains(text, []byte(`\ud`)) && !bytes.Contains(text, []byte(`\uD`)) && json.Valid(text)
}

// isVerbatim reports whether a text is a valid JSON string that stands for the bytes between its quotes.
func isVerbatim(text []byte) bool {
	if len(text) < 2 || text[0] != '"' || text[len(text)-1] != '"' {
		return false
	}
	var bits byte
	for _, c := range text[1 : len(text)-1] {
		if c < ' ' || c == '"' || c == '\\' {
			return false
		}
		bits |= c
	}
	return bits < utf8.RuneSelf || utf8.Valid(text)
}
