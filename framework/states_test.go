package framework_test

import (
	"strings"
	"testing"
)

func TestStatusSaysWhyStatesAreNotCompared(t *testing.T) {
	withHookedGroup(t, func(t *testing.T, g *hookedGroup) {
		if why := g.status(g.leader).States.NotCompared; !strings.Contains(why, "CanonicalSnapshots") {
			t.Errorf("without the promise: %q", why)
		}
		g.isChecked.Store(true)
		g.upgraded()
		if why := g.status(g.leader).States.NotCompared; why != "" {
			t.Errorf("with the promise: %q", why)
		}
	})
}
