package vsrengine

import (
	"bytes"
	"testing"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// TestUnbatch: the commands come back whatever their lengths are. A wrong count is an error.
func TestUnbatch(t *testing.T) {
	for name, length := range map[string]func(i int) int{
		"empty":     func(int) int { return 0 },
		"equal":     func(int) int { return 256 },
		"different": func(i int) int { return i * 7 },
	} {
		const count = 32
		command := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, length(i)) }
		var e vsr.Entry
		e.Kind, e.First, e.Count = vsr.KindUser, 10, count
		for i := range count {
			e.Body = appendCommand(e.Body, command(i))
		}
		got, err := unbatch(&e, nil)
		if err != nil || len(got) != count {
			t.Fatalf("%s: got %d commands: %v", name, len(got), err)
		}
		for i, x := range got {
			if int(x.Position) != 10+i || !bytes.Equal(x.Data, command(i)) {
				t.Errorf("%s: command %d is %+v", name, i, x)
			}
		}
		for _, e.Count = range []uint32{0, count - 1, count + 1, 1 << 31} {
			if _, err := unbatch(&e, nil); err != errBatch {
				t.Errorf("%s: with the count %d, got %v", name, e.Count, err)
			}
		}
	}
}
