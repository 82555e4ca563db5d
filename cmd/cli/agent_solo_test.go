package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/cobra"
)

// The container image sets the variable to its volume.
func TestDevNodeKeepsItsDataWhereTheVariableSays(t *testing.T) {
	volume := t.TempDir()
	t.Setenv("DIARCHY_DATA_DIR", volume)
	cmd := new(cobra.Command)
	settingFlags(cmd)
	home, err := devNodeHome(cmd)
	if err != nil {
		t.Fatal(err)
	}
	if err := home.Close(); err != nil {
		t.Fatal(err)
	}
	if dir, _ := cmd.Flags().GetString("data-dir"); dir != filepath.Join(volume, "node") {
		t.Errorf("the data is in %s", dir)
	}
	if _, err := os.Stat(volume); err != nil {
		t.Error(err)
	}
}
