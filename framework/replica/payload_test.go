package replica

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/iotest"

	"github.com/diarchy/diarchy/framework/replica/internal/codec"
)

// An encoder is used again, and remembers what it has compressed before.
func TestEqualStatesGiveEqualBytes(t *testing.T) {
	write := func(size noise) []byte {
		var b bytes.Buffer
		w := payloadWriter{ctx: t.Context(), machine: size, info: payloadInfo{machineName: "noise"}}
		if _, err := w.WriteTo(&b); err != nil {
			t.Fatal(err)
		}
		return b.Bytes()
	}
	first := write(200 << 10)
	write(300 << 10)
	if !bytes.Equal(first, write(200<<10)) {
		t.Error("the same state gives other bytes after another snapshot")
	}
}

func TestBrokenConnectionIsNoDamage(t *testing.T) {
	reset := errors.New("connection reset")
	_, err := checked(t.Context(), iotest.ErrReader(reset), [32]byte{})(io.Discard)
	if damaged := new(codec.DamagedError); !errors.Is(err, reset) || errors.As(err, &damaged) {
		t.Errorf("got %v", err)
	}
}
