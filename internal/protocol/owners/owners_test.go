package owners

import (
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

func TestDescribe(t *testing.T) {
	access := []service.Grant{{Name: "shop"}, {Name: "billing-2", Owner: "billing"}}
	for name, want := range map[string]string{
		"shop": "access shop", "billing": "access billing-2", "removed": "",
		"embedding program": "the embedding program", "file client.token_file": "the token in client.token_file",
	} {
		if got := Describe(service.OwnerOf(name), access); got != want {
			t.Errorf("%s: %q, want %q", name, got, want)
		}
	}
}
