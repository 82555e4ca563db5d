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

func FuzzPayload(f *testing.F) {
	var b bytes.Buffer
	w := payloadWriter{ctx: f.Context(), machine: sumSnapshot{sum: 7}, info: payloadInfo{number: 3, machineName: "sum"}}
	if _, err := w.WriteTo(&b); err != nil {
		f.Fatal(err)
	}
	f.Add(b.Bytes())
	f.Add([]byte(payloadMagic))
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(b) < 1<<16 {
			_ = checkPayload(bytes.NewReader(b), io.Discard) // it must return and not panic
		}
	})
}
