package cli

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	module "github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/internal/app/library"
	"github.com/diarchy/diarchy/internal/release"
)

const pluginRenewLong = `Replace a project's copy of the SDK, DIR/diarchy, with the one in this binary.
Builds use that copy, so run this after an upgrade of Diarchy, then test and deploy.

The former copy moves to DIR/.diarchy-old-*. In Go, go.mod and go.sum get the library's
dependencies.`

func pluginRenewCommand() *cobra.Command {
	return &cobra.Command{
		Use: "renew DIR", Short: "Update a project's copy of the SDK", Long: pluginRenewLong,
		Example: "  diarchy plugin renew .", Args: exactly("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			c := libraryIn(args[0])
			if c == nil {
				return usagef("%s is no project with a copy of Diarchy's library: update a module, an installed package or a checkout "+
					"with go get, npm or git", args[0])
			}
			if c.IsCurrent() {
				return done(cmd, map[string]any{"changed": false}, "%s is up to date", c.Dir())
			}
			former, err := c.Renew()
			if err != nil {
				return fmt.Errorf("%s was not renewed: %w", c.Dir(), err)
			}
			return done(cmd, map[string]any{"changed": true, "former": former},
				"%s has the library of Diarchy %s: %stest the project, and deploy it. The former copy is in %s, which you may delete",
				c.Dir(), release.This(), stepAfterRenewal(args[0]), former)
		},
	}
}

func stepAfterRenewal(project string) string {
	if l, _ := languageOf(project); l.name == "typescript" {
		return "run 'npm install', "
	}
	if _, err := os.Stat(filepath.Join(project, "vendor", "modules.txt")); err == nil {
		return "run 'go mod vendor', "
	}
	return ""
}

func libraryIn(project string) *library.Copy {
	if l, ok := languageOf(project); ok {
		return library.In(project, l.library())
	}
	return library.InGo(project, module.Source)
}

// libraryWarning returns "" unless a build of the project would lack this binary's library.
func libraryWarning(project string) string {
	command := library.GoGet(project, release.This().Version)
	if c := libraryIn(project); c != nil && !c.IsCurrent() {
		command = "diarchy plugin renew " + shellQuoted(project)
	}
	if command == "" {
		return ""
	}
	return fmt.Sprintf("warning: the project's library is not that of this binary (Diarchy %s), so the build may lack fixes. "+
		"Unless the project's is newer, run: %s", release.This(), command)
}
