package cli

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
)

func TestBackDoesNotUndoTheDeployBeforeAFailedOne(t *testing.T) {
	first, good, failed := machineOfBuild("w@1+aa"), machineOfBuild("w@1+bb"), machineOfBuild("w@1+cc")
	have := client.Programs{Machine: good, Programs: []client.Program{{Machine: first, Until: 7}, {Machine: good}}}
	if got, err := earlierBuild("w", have, ""); got != first {
		t.Errorf("after a good deploy: %q, %v", got, err)
	}
	have.Programs = append(have.Programs, client.Program{Machine: failed})
	if got, err := earlierBuild("w", have, ""); err == nil || !strings.Contains(err.Error(), "--back w@1+aa") {
		t.Errorf("after a failed deploy: %q, %v", got, err)
	}
	if got, err := earlierBuild("w", have, "w@1+aa"); got != first {
		t.Errorf("by name: %q, %v", got, err)
	}
}
