package cli

import (
	"fmt"
	"os"
	"strings"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/internal/manual"
	"github.com/spf13/cobra"
	"golang.org/x/term"
)

func explainCommand() *cobra.Command {
	return &cobra.Command{
		Use: "explain [NAME]", Short: "Show the runbook for a problem, an alert or an error code",
		Long: "Show what a problem, an alert or an error code means, and its runbook. 'diarchy status' prints each\n" +
			"problem's name in brackets. Without NAME, list all names.\n\n" +
			"NAME can also be a page or section of the manual; 'README' is the table of contents. For any other\n" +
			"words, the error lists related names. The manual is built into the binary, so this works offline.",
		Example: "  diarchy explain quorum-at-risk\n  diarchy explain no_quorum\n  diarchy explain DiarchyNodeDown\n" +
			"  diarchy explain runbooks\n  diarchy explain operating/failover",
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			return manual.Search(""), cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return listExplained(cmd)
			}
			name := strings.Join(args, " ") // a replica's condition, such as "cut off", has two words
			article := manual.Lookup(name)
			if article == nil {
				return notExplained(name)
			}
			text := strings.TrimSuffix(article.Text(textWidth()), "\n")
			return done(cmd, map[string]string{"name": name, "text": text}, "%s", text)
		},
	}
}

func listExplained(cmd *cobra.Command) error {
	var rows [][]string
	for _, e := range manual.Entries() {
		sentence, _, _ := strings.Cut(e.Meaning+" ", ". ")
		rows = append(rows, []string{e.Name, string(e.Kind), strings.TrimSpace(sentence)})
	}
	return table(cmd, manual.Entries(), []string{"NAME", "KIND", "MEANING"}, rows)
}

func notExplained(name string) error {
	next := "'diarchy explain' lists the names that this release knows"
	if related := manual.Search(name); len(related) > 0 {
		next = "try one of these:\n  " + strings.Join(related, "\n  ")
	}
	return fmt.Errorf("no problem, alert, error code or page is named %q; %s", name, next)
}

func textWidth() int {
	const most = 100
	if width, _, err := term.GetSize(int(os.Stdout.Fd())); err == nil && width > 0 {
		return min(width, most)
	}
	return most
}

// runbookHint returns the command that shows an error's runbook, to append to its message.
func runbookHint(err error) string {
	if code := client.CodeOf(err); code != "" && manual.HasRunbook(code) && !strings.Contains(err.Error(), "diarchy explain ") {
		return " (see 'diarchy explain " + code + "')"
	}
	return ""
}

// problemHint follows a list of problems.
func problemHint(name string) string {
	return "Each problem has a runbook: diarchy explain " + name
}
