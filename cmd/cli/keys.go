package cli

import (
	"fmt"
	"os"
	"runtime"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/spf13/cobra"
)

func keygenCommand(stdio) *cobra.Command {
	return &cobra.Command{
		Use: "keygen", Short: "Generate a gossip key or an access token",
		Long:    "Print 32 random bytes in base64. Use them as the key in gossip.encrypt_file or as the\ntoken in client.token_file. If the output goes to a file that every user can read, only its\nowner can afterwards.",
		Example: "  diarchy keygen > gossip.key",
		Args:    exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := protectOutput(cmd); err != nil {
				return err
			}
			key := discovery.Keygen()
			return done(cmd, map[string]string{"key": key}, "%s", key)
		},
	}
}

// protectOutput prepares for printing a secret. A shell creates the file after ">" with the mode of any other file.
// A file that is closed to others keeps its mode, because a node may read it through its group.
func protectOutput(cmd *cobra.Command) error {
	file, ok := rawOutput(cmd).(*os.File)
	if !ok || runtime.GOOS == "windows" {
		return nil
	}
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() || info.Mode().Perm()&0o006 == 0 {
		return nil
	}
	if err := file.Chmod(0o600); err != nil {
		return fmt.Errorf("no secret was made, because every user could read the output's file: %w", err)
	}
	return nil
}

type versionInfo struct {
	Version string `json:"version"`
	Commit  string `json:"commit"`
	Changed bool   `json:"changed,omitempty"`
	Go      string `json:"go"`
}

func thisVersion() versionInfo {
	r := release.This()
	return versionInfo{r.Version, r.Commit, r.Changed, runtime.Version()}
}

func versionCommand(stdio) *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Example: "  diarchy version -o json",
		Args: exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return done(cmd, thisVersion(), "diarchy %s", release.This().Long())
		},
	}
}
