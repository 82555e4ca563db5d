package cli

import (
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/diarchy/diarchy/internal/base/text/display"
)

// A command's standard output and standard error escape what could control a terminal: see run.
// This file has the ways around that, and finds the secrets that its error must not repeat.

// rawOutput is standard output for bytes that must stay as they are, such as a backup.
func rawOutput(cmd *cobra.Command) io.Writer { return display.Raw(cmd.OutOrStdout()) }

// valueOutput is standard output for a value. It is raw unless a person reads it on a terminal.
func valueOutput(cmd *cobra.Command) io.Writer {
	if isTerminal(cmd.OutOrStdout()) {
		return cmd.OutOrStdout()
	}
	return rawOutput(cmd)
}

func isTerminal(w io.Writer) bool {
	f, ok := display.Raw(w).(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// secretsGiven returns what looks like a secret in a command line and in the environment.
func secretsGiven(cmd *cobra.Command, args []string) *display.Secrets {
	s := new(display.Secrets)
	files, _ := cmd.Flags().GetStringArray("identity")
	if file, err := cmd.Flags().GetString("secret-file"); err == nil {
		files = append(files, file)
	}
	for _, file := range append(files, setting(cmd, "token-file", "DIARCHY_TOKEN_FILE"), setting(cmd, "key-file", "DIARCHY_KEY_FILE")) {
		s.AddFileName(file)
	}
	given := slices.Clone(args)
	for _, name := range []string{"DIARCHY_ADDR", "DIARCHY_CA_FILE", "DIARCHY_CERT_FILE"} {
		given = append(given, os.Getenv(name))
	}
	token := strings.TrimSpace(os.Getenv("DIARCHY_TOKEN"))
	for _, text := range given {
		s.Add(text)
		if len(token) >= 8 && strings.Contains(text, token) { // a shorter one may be a word of any message
			s.AddSecret(token)
		}
	}
	return s
}
