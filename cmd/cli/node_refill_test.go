package cli

import (
	"fmt"
	"testing"

	"github.com/diarchy/diarchy/client"
)

func TestRefillAdvisesNoRepetitionForFixedMembers(t *testing.T) {
	fixed := fmt.Errorf("group paxos: %w", client.ErrUnsupported)
	if next := nextStep(refillFailure([]error{fixed})); next != "" {
		t.Errorf("the advice: %s", next)
	}
	if nextStep(refillFailure([]error{fixed, client.ErrNoQuorum})) == "" {
		t.Error("no advice for the other group")
	}
}
