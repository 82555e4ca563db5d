package catalogue

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
)

// TestResultsStayAsReleased: replicas of different releases execute the same log, so all
// releases must compute the same results. If the results of one replica differ, even in an
// error text, the replica is quarantined. The file in testdata has commands, their results
// and the final state, as commit 1c9bfe5 computed them.
func TestResultsStayAsReleased(t *testing.T) {
	content, err := os.ReadFile("testdata/results-1c9bfe5.txt")
	if err != nil {
		t.Fatal(err)
	}
	m := New(nil)
	if _, err := m.Open(t.Context()); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(strings.TrimSuffix(string(content), "\n"), "\n")
	state := lines[len(lines)-1]
	for number := uint64(1); len(lines) > 1; number++ {
		command, value, refusal := lines[0], strings.TrimPrefix(lines[1], "= "), strings.TrimPrefix(lines[2], "! ")
		lines = lines[3:]
		var results [1]fsm.Result
		if err := m.Apply(t.Context(), fsm.Batch{Entries: []fsm.Entry{{Index: number, Data: []byte(command)}}}, results[:]); err != nil {
			t.Fatal(err)
		}
		if r := results[0]; string(r.Value) != value || r.Err != refusal {
			t.Errorf("%s\nvalue   %s\nwas     %s\nrefusal %s\nwas     %s", command, r.Value, value, r.Err, refusal)
		}
	}
	s, err := m.Snapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Release()
	var b bytes.Buffer
	if _, err := s.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	if b.String() != state {
		t.Errorf("the state is\n%s\nit was\n%s", b.String(), state)
	}
}
