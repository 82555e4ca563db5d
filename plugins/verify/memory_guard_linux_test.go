package verify

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestGreedyProcessIsKilled(t *testing.T) {
	var p processes
	err := p.guardMemory(t.Context(), 1, func() error {
		cmd := exec.CommandContext(eventually.Context(t), "sleep", "3600")
		if err := p.launch(cmd, surroundings{}); err != nil {
			return err
		}
		return cmd.Wait()
	})
	if err == nil || !strings.Contains(err.Error(), "limit the counts") {
		t.Error(err)
	}
}
