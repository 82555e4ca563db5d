package replica

import (
	"errors"
	"io"
	"testing"
	"testing/iotest"

	"github.com/diarchy/diarchy/framework/replica/internal/codec"
)

func TestBrokenConnectionIsNoDamage(t *testing.T) {
	reset := errors.New("connection reset")
	_, err := checked(t.Context(), iotest.ErrReader(reset), [32]byte{})(io.Discard)
	if damaged := new(codec.DamagedError); !errors.Is(err, reset) || errors.As(err, &damaged) {
		t.Errorf("got %v", err)
	}
}
