package catalogue

import (
	"fmt"
	"testing"

	"github.com/diarchy/diarchy/internal/level"
)

func TestNameOfADestroyedGroupIsRemembered(t *testing.T) {
	for _, at := range []int{level.UsedNames - 1, level.UsedNames} {
		f := movesFeed(t, at)
		first := *f.c.state.Load().group(fixedUUID(1))
		f.ok(Command{Op: OpDestroy, ID: first.ID})
		for _, node := range first.Placed { // the tombstone goes
			f.ok(Command{Op: OpCleaned, ID: first.ID, Target: node})
		}
		other := first.GroupSpec
		other.Name = "other"
		f.ok(Command{Op: OpCreate, ID: fixedUUID(50), Spec: &first.GroupSpec, Nodes: allNodes(5)})
		f.ok(Command{Op: OpCreate, ID: fixedUUID(51), Spec: &other, Nodes: allNodes(5)})
		s := f.c.state.Load()
		if s.group(fixedUUID(50)).Recreated != (at == level.UsedNames) || s.group(fixedUUID(51)).Recreated {
			t.Errorf("at level %d: %s", at, stored(s))
		}
	}
}

func TestNoUsedNameIsForgotten(t *testing.T) {
	var u usedNames
	for i := range 2 * usedNamesMax {
		if u = u.with(fmt.Sprint(i)); !u.has("0") || len(u.Names) > usedNamesMax || u.has("new") != (i >= usedNamesMax) {
			t.Fatalf("after %d names, it has %d, and all: %t", i+1, len(u.Names), u.All)
		}
	}
}
