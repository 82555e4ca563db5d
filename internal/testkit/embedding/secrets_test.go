package embedding

import (
	"errors"
	"io/fs"
	"log/slog"
	"strings"
	"testing"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/fsm"
)

func TestOpenGuardsTheGossipKey(t *testing.T) {
	c := diarchy.Config{
		Name: "n1", Dir: t.TempDir(), Machines: map[string]fsm.Factory{"m": nil}, Logger: slog.New(slog.DiscardHandler),
		Gossip: "0.0.0.0:0", TLS: diarchy.TLS{CAFile: t.TempDir() + "/none"}, // which ends Open before it opens a port
	}
	if _, err := diarchy.Open(t.Context(), c); err == nil || !strings.Contains(err.Error(), "without Config.GossipKeyFile") {
		t.Errorf("open gossip: %v", err)
	}
	c.GossipKeyFile = discovery.Keygen()
	if _, err := diarchy.Open(t.Context(), c); !errors.Is(err, fs.ErrNotExist) || strings.Contains(err.Error(), c.GossipKeyFile[:20]) {
		t.Errorf("the key in place of its file: %v", err)
	}
}
