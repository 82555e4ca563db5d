package cli

import (
	"bytes"
	"slices"
	"strings"
	"testing"
)

// An invalid command line gets a plain error before anything starts.
func TestInvalidCommandLines(t *testing.T) {
	for line, want := range map[string]string{
		"compare raft vsr":                "'diarchy compare' does not know what to do with \"raft\"",
		"standby failover":                "did you mean take-over?",
		"members n1":                      "'diarchy members' does not know what to do with \"n1\"",
		"compare --clients x":             "invalid argument \"x\" for \"--clients\" flag: invalid syntax",
		"compare --recovery --in-process": "leave --in-process out",
	} {
		var out, err bytes.Buffer
		if code := run(strings.Fields(line), stdio{out: &out, err: &err}); code != exitUsage || !strings.Contains(err.String(), want) {
			t.Errorf("%s: exit %d, %s", line, code, &err)
		}
	}
}

// Where the help has sections, a command outside them would be listed as "additional".
func TestEveryCommandIsInASectionOfTheHelp(t *testing.T) {
	root := newRoot(stdio{})
	group, _, _ := root.Find([]string{"group"})
	for _, c := range slices.Concat(root.Commands(), group.Commands()) {
		if c.GroupID == "" && !c.Hidden {
			t.Errorf("add '%s' with the function section", c.CommandPath())
		}
	}
}
