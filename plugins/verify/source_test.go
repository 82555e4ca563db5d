package verify

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
)

func TestSuspects(t *testing.T) {
	const dir = "testdata/suspects"
	source, err := analyse(t.Context(), dir)
	found := source.suspects
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(dir + "/machine.go")
	if err != nil {
		t.Fatal(err)
	}
	for i, line := range strings.Split(string(text), "\n") {
		_, want, _ := strings.Cut(line, " // ")
		var got []string
		for _, s := range found {
			if s.File == "machine.go" && s.Line == i+1 {
				got = append(got, s.Cause)
			}
		}
		if want == "" && len(got) > 0 || want != "" && !slices.Contains(got, want) {
			t.Errorf("line %d, %s: found %q", i+1, strings.TrimSpace(line), got)
		}
	}
	if names := variablesRead(found); !slices.Equal(names, []string{"REGION"}) {
		t.Errorf("environment variables read: %q", names)
	}
}

// fsm.Drift lists what can make the replicas of a group differ. It must contain every cause
// that this package looks for, because users see fsm.Drift in the error of such a group.
func TestDriftNamesEveryCause(t *testing.T) {
	for c := range remedies {
		if !strings.Contains(fsm.Drift, string(c)) || inAnother.remedy(c) == "" {
			t.Errorf("%s: not in fsm.Drift, or without a remedy", c)
		}
	}
}

func TestCommandsThatWereNotSent(t *testing.T) {
	source, err := analyse(t.Context(), "../../internal/app/scaffold/project")
	left := unsent(source.commands)
	left.strike([][]byte{[]byte(`{"add":{"take":1}}`), []byte("take")})
	if err != nil || len(left) != 1 || left[0] != "take" {
		t.Errorf("%q, %v", left, err)
	}
}
