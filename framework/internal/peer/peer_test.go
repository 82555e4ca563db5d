package peer

import (
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

// A call over a closed connection would look as if its time had run out, and no client would try another node.
func TestClosedPoolHasNoPeers(t *testing.T) {
	ps := NewPool(nil, Limits{})
	if _, err := ps.Get("n2"); err != nil {
		t.Fatal(err)
	}
	ps.Close()
	if _, err := ps.Get("n2"); !errors.Is(err, engine.ErrStopped) {
		t.Errorf("after Close: %v", err)
	}
}
