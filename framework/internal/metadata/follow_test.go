package metadata

import (
	"encoding/json"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

func TestCatalogueFromUnregisteredNodeIsIgnored(t *testing.T) {
	s := &catalogue.State{Format: catalogue.Format, Cluster: engine.UUID{1}, Nodes: []catalogue.Node{{ID: "a", Name: "n1"}}}
	b, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := readCatalogue(b, "a", s.Cluster); err != nil {
		t.Errorf("from a registered node: %v", err)
	}
	if _, err := readCatalogue(b, "refused", s.Cluster); err == nil {
		t.Error("taken from a node that the cluster has refused")
	}
}
