package health

import (
	"slices"
	"testing"
)

func TestOutdatedNodesAreOneProblem(t *testing.T) {
	s := state(3)
	sv := survey(s, "Lff")
	for i, texts := range [][]string{{"y is old", "x is old"}, {"x is old"}} {
		a := sv[nodeAt(i)]
		a.Info.Outdated = texts
		sv[nodeAt(i)] = a
	}
	found := Cluster(s, sv).Problems
	if i := slices.IndexFunc(found, named("release-too-old")); i < 0 || found[i].Text != "x is old (2 nodes are refused)" {
		t.Errorf("%+v", found)
	}
}
