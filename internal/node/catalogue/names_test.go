package catalogue

import (
	"fmt"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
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

func TestVerifyingBackupsUsesNoNames(t *testing.T) {
	var u usedNames
	for i := range 2 * usedNamesMax {
		u = u.with(fmt.Sprint(ScratchPrefix, i))
	}
	if u.has("new") {
		t.Error("a name that no group has had counts as used")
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

func TestRuleOfADestroyedGroupNeedsAFlag(t *testing.T) {
	for _, c := range []struct {
		what, groups string
		level        int
		change       func(*Command)
		isRefused    bool
	}{
		{what: "its name", groups: "old", level: level.UsedNames, isRefused: true},
		{what: "below the level", groups: "old", level: level.UsedNames - 1},
		{what: "a star", groups: "old*", level: level.UsedNames},
		{what: "the flag", groups: "old", level: level.UsedNames, change: func(c *Command) { c.Spec.InheritAccess = true }},
		{what: "a new name", groups: "new", level: level.UsedNames, change: func(c *Command) { c.Spec.Name = "new" }},
		{what: "it runs already", groups: "old", level: level.UsedNames, change: func(c *Command) { c.Level = level.UsedNames }},
	} {
		f := movesFeed(t, c.level)
		spec := f.c.state.Load().group(fixedUUID(1)).GroupSpec
		spec.Name = "old"
		create := Command{Op: OpCreate, ID: fixedUUID(50), Spec: &spec, Nodes: allNodes(5)}
		f.ok(create)
		f.ok(Command{Op: OpGrant, Grant: &service.Grant{Name: "ann", Certificate: "client/ann", Rules: []service.AccessRule{{Right: service.MayConsume, Groups: c.groups}}}})
		f.ok(Command{Op: OpDestroy, ID: create.ID})
		if create.ID = fixedUUID(51); c.change != nil {
			c.change(&create)
		}
		err := f.do(create, nil)
		if g := f.c.state.Load().group(create.ID); IsNameRefused(err) != c.isRefused || (g == nil) != c.isRefused || g != nil && g.InheritAccess {
			t.Errorf("%s: %v, and the group is %+v", c.what, err, g)
		}
	}
}
