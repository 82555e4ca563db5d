package journallog

import (
	"bytes"
	"maps"
	"testing"
)

// decodeValues must return values or an error for any input. The values must stay the same when
// they are encoded and decoded again.
func FuzzValues(f *testing.F) {
	f.Add([]byte{})
	f.Add(encodeValues(map[string][]byte{"CurrentTerm": {1, 2}, "": {}, "x": nil}))
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01})
	f.Fuzz(func(t *testing.T, b []byte) {
		values, err := decodeValues(b)
		if err != nil {
			return
		}
		again, err := decodeValues(encodeValues(values))
		if err != nil || !maps.EqualFunc(values, again, bytes.Equal) {
			t.Errorf("%v was decoded as %v, %v", values, again, err)
		}
	})
}
