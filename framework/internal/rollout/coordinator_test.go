package rollout

import (
	"errors"
	"testing"
)

func TestARefusalSaysOnceThatNothingWasChanged(t *testing.T) {
	for _, reason := range []string{"it is corrupt", "it is corrupt; nothing was changed"} {
		got := (&memberError{"n2", errors.New(reason)}).ofBackup().Error()
		if want := "node n2 refuses the backup: it is corrupt; nothing was changed"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
