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

const pluginRenewLong = `Replace a project's copy of the SDK with the one in this binary. Builds use that copy, so run
this after an upgrade of Diarchy, then test, commit and deploy.

In Go, the copy is DIR/` + library.ArchiveName + `, and go.mod and go.sum get its dependencies. A project
whose go.mod takes Diarchy from a missing directory gets that archive too.

A copy in DIR/diarchy, as in Python and TypeScript, moves to DIR/.diarchy-old-*, which Git ignores.`

func pluginRenewCommand() *cobra.Command {
	return &cobra.Command{
		Use: "renew DIR", Short: "Update a project's copy of the SDK", Long: pluginRenewLong,
		Example: "  diarchy plugin renew .", Args: exactly("DIR"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if p := packedIn(args[0]); p != nil {
				return renewArchive(cmd, args[0], p)
			}
			c := libraryIn(args[0])
			if c == nil {
				return usagef("%s is no project with a copy of Diarchy's library: update a module, an installed package or a checkout "+
					"with go get, npm or git. To give a project in Go a copy in place of its checkout, first run "+
					"'go mod edit -dropreplace github.com/diarchy/diarchy'", args[0])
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

func renewArchive(cmd *cobra.Command, project string, p *library.Packed) error {
	wasCurrent := p.IsCurrent()
	if err := p.Renew(func(warning string) { fmt.Fprintln(cmd.ErrOrStderr(), warning) }); err != nil {
		return fmt.Errorf("%s was not renewed: %w", p.File(), err)
	}
	if wasCurrent {
		return done(cmd, map[string]any{"changed": false}, "%s is up to date", p.File())
	}
	return done(cmd, map[string]any{"changed": true, "archive": p.File()},
		"%s has the library of Diarchy %s: %stest the project, commit that file with go.mod and go.sum, and deploy",
		p.File(), release.This(), stepAfterRenewal(project))
}

func packedIn(project string) *library.Packed {
	if _, isInterpreted := languageOf(project); isInterpreted {
		return nil
	}
	return library.PackedIn(project, module.Source)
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
	if c, p := libraryIn(project), packedIn(project); c != nil && !c.IsCurrent() || p != nil && !p.IsCurrent() {
		command = "diarchy plugin renew " + shellQuoted(project)
	}
	if command == "" {
		return ""
	}
	return fmt.Sprintf("warning: the project's library is not that of this binary (Diarchy %s), so the build may lack fixes. "+
		"Unless the project's is newer, run: %s", release.This(), command)
}
