package cli

import (
	"runtime"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/internal/release"
	"github.com/spf13/cobra"
)

func keygenCommand(stdio) *cobra.Command {
	return &cobra.Command{
		Use: "keygen", Short: "Generate a gossip key or an access token",
		Long:    "Print 32 random bytes in base64. Use them as the key in gossip.encrypt_file or as the\ntoken in client.token_file.",
		Example: "  diarchy keygen > gossip.key && chmod 600 gossip.key",
		Args:    exactly(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			key := discovery.Keygen()
			return done(cmd, map[string]string{"key": key}, "%s", key)
		},
	}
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
