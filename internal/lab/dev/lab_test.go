package dev

import (
	"errors"
	"strings"
	"testing"
)

// TestLoadCommandsAreValid: the load consists of the machine's example commands. Without
// examples there is no load, and Mute returns the reason.
func TestLoadCommandsAreValid(t *testing.T) {
	for name, c := range map[string]struct {
		examples func() (commands, queries [][]byte, err error)
		mute     string
		try, ask string
	}{
		"the bundled one": {nil, "", "kv put greeting hello -g g", "kv get greeting -g g"},
		"yours": {func() ([][]byte, [][]byte, error) {
			return [][]byte{{0}, []byte("it's"), []byte(`{"add":1}`)}, [][]byte{nil, []byte("item 1")}, nil
		}, "", `propose g '{"add":1}'`, "query g 'item 1'"},
		"in bytes":    {func() ([][]byte, [][]byte, error) { return [][]byte{{0}}, nil, nil }, "", "propose g COMMAND", "query g QUERY"},
		"without any": {func() ([][]byte, [][]byte, error) { return nil, nil, errors.New("it gives none") }, "it gives none", "propose g COMMAND", "query g QUERY"},
	} {
		r := &Run{Groups: []Group{{Name: "g"}}, Examples: c.examples}
		l := newLab(r, nil)
		if l.Mute() != c.mute || (l.Rate() > 0) != (c.mute == "") || c.mute != "" && l.Do(ActLoad, "") == nil {
			t.Errorf("%s: rate %d, mute %q", name, l.Rate(), l.Mute())
		}
		if got := r.commands(l); got[0] != c.try || got[1] != c.ask {
			t.Errorf("%s: to try are %q, expected %q and %q", name, got, c.try, c.ask)
		}
	}
}

func TestRefusalNamesEveryAbsentNode(t *testing.T) {
	cl := &Cluster{Nodes: []*Node{{Name: "n1"}, {Name: "n2"}}}
	err := cl.needAll("a switch")
	if err == nil || !strings.Contains(err.Error(), "n1 and n2") {
		t.Errorf("got %v", err)
	}
}
