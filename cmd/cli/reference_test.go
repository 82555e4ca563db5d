package cli

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/reference"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const commandsIntro = "# Commands\n\n" +
	"This page has the text of `diarchy COMMAND --help` for every command. The [glossary](../concepts/glossary.md) explains its terms.\n" +
	"Unless a command says otherwise, it exits with 0 on success, 1 on failure and 2 on wrong usage.\n" +
	"`diarchy completion --help` shows how to set up shell completion.\n"

func TestCommandReference(t *testing.T) {
	root := newRoot(stdio{})
	members, _, err := root.Find([]string{"members"}) // has the flags of a connection, and no others
	if err != nil {
		t.Fatal(err)
	}
	page := commandPage{global: root.PersistentFlags(), connection: members.LocalFlags()}
	page.WriteString(commandsIntro)
	page.listChildren(root)
	page.WriteString("\n## Common flags\n\nEvery command takes:\n")
	page.block("text", page.global.FlagUsagesWrapped(helpColumns))
	page.WriteString("\nCommands that contact a cluster take these connection flags:\n")
	page.block("text", page.connection.FlagUsagesWrapped(helpColumns))
	for _, cmd := range visibleChildren(root) {
		page.describe(cmd, "##")
	}
	reference.Check(t, "./cmd/cli", "../../docs/reference/commands.md", page.String())
}

const helpColumns = 120

// A commandPage renders the command tree as Markdown. It lists the global and the connection flags only once.
type commandPage struct {
	strings.Builder
	global, connection *pflag.FlagSet
}

func visibleChildren(cmd *cobra.Command) []*cobra.Command {
	return slices.DeleteFunc(slices.Clone(cmd.Commands()), func(c *cobra.Command) bool { return c.Hidden })
}

func (p *commandPage) block(language, text string) {
	if text != "" {
		fmt.Fprintf(p, "\n```%s\n%s\n```\n", language, strings.Trim(text, "\n"))
	}
}

func (p *commandPage) listChildren(cmd *cobra.Command) {
	p.WriteString("\n| Command | Purpose |\n|---|---|\n")
	for _, c := range visibleChildren(cmd) {
		fmt.Fprintf(p, "| [`%s`](#%s) | %s |\n", c.Name(), strings.ReplaceAll(c.CommandPath(), " ", "-"), c.Short)
	}
}

// describe writes the section of cmd, and those of its subcommands.
func (p *commandPage) describe(cmd *cobra.Command, heading string) {
	fmt.Fprintf(p, "\n%s %s\n\n%s.\n", heading, cmd.CommandPath(), cmd.Short)
	flags, connects := p.flagsOf(cmd)
	if connects {
		p.WriteString("Takes the [connection flags](#common-flags).\n")
	}
	parts := []string{"Usage: " + cmd.UseLine(), cmd.Long, strings.TrimRight(flags.FlagUsagesWrapped(helpColumns), "\n")}
	p.block("text", strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), "\n\n"))
	p.block("sh", strings.ReplaceAll("\n"+cmd.Example, "\n  ", "\n")[1:])
	if cmd.HasAvailableSubCommands() {
		p.listChildren(cmd)
	}
	for _, c := range visibleChildren(cmd) {
		p.describe(c, heading+"#")
	}
}

// flagsOf returns the flags of cmd that differ from the common ones, and whether cmd has all connection flags.
func (p *commandPage) flagsOf(cmd *cobra.Command) (own *pflag.FlagSet, connects bool) {
	connects = true
	p.connection.VisitAll(func(f *pflag.Flag) { connects = connects && cmd.Flag(f.Name) != nil })
	own = pflag.NewFlagSet("", pflag.ContinueOnError)
	add := func(f *pflag.Flag) {
		common := p.global.Lookup(f.Name)
		if common == nil && connects {
			common = p.connection.Lookup(f.Name)
		}
		if common == nil || common.Usage != f.Usage || common.DefValue != f.DefValue {
			own.AddFlag(f)
		}
	}
	cmd.LocalFlags().VisitAll(add)
	cmd.InheritedFlags().VisitAll(add)
	return own, connects
}
