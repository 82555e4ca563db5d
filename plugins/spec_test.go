package plugins

import "testing"

func TestNameAloneNeverMeansALaterVersion(t *testing.T) {
	exact := func(name, version string) Spec {
		return Spec{Name: name, Version: version, Exact: true, Path: "p", AllowUnpinned: true}
	}
	x, err := newIndex([]Spec{exact("a", "2"), exact("a", "1"), exact("b", "2"), exact("c", "1"), {Name: "c", Path: "p", AllowUnpinned: true}})
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"a": "a@1", "a@2": "a@2", "b": "", "c": "c"} {
		if s, _ := x.find(name); s.ID() != want {
			t.Errorf("%s means %q, expected %q", name, s.ID(), want)
		}
	}
}
