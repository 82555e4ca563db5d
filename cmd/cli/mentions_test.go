//go:build unix

package cli

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/manual"
	"github.com/spf13/cobra"
)

var (
	// A command begins a code span, a line of code, or a quotation in a message.
	mentioned = regexp.MustCompile("(?m)(?:[`']|^ *|\\$ |\\$\\(|-- |&& |\\| )diarchy ([a-z][^`'\"|&;#>)\n]*)")
	// In a sentence, the manual often leaves out the binary's name.
	mentionedBriefly = regexp.MustCompile("`((?:group|node|standby|backup|plugin|access|tls|kv|keyring|deploy|rebalance) [a-z-][^`'\"|\n]*)`")
	// These are Node.js's debugger, and the first lines of two file formats.
	notACommand = regexp.MustCompile(`^(node inspect|program 1$|script 1$)`)
	commandWord = regexp.MustCompile(`^[a-z][a-z-]*$`)
	longFlag    = regexp.MustCompile(`^--([a-z][a-z0-9-]*)`)
)

// checkMention accepts missing arguments, unlike checkExample.
func checkMention(cmd *cobra.Command, line string) error {
	words := strings.Fields(line)
	for ; len(words) > 0 && cmd.HasSubCommands() && commandWord.MatchString(words[0]); words = words[1:] {
		i := slices.IndexFunc(cmd.Commands(), func(c *cobra.Command) bool { return c.Name() == words[0] || c.HasAlias(words[0]) })
		if i < 0 {
			return fmt.Errorf("'%s' has no command %q", cmd.CommandPath(), words[0])
		}
		cmd = cmd.Commands()[i]
	}
	if cmd.Name() == "explain" && len(words) == 1 && !strings.Contains(words[0], "NAME") && manual.Lookup(words[0]) == nil {
		return fmt.Errorf("the manual has nothing named %q", words[0])
	}
	for _, word := range words {
		if word == "--" {
			break
		}
		if m := longFlag.FindStringSubmatch(word); m != nil && m[1] != "help" && cmd.Flag(m[1]) == nil {
			return fmt.Errorf("'%s' has no flag %s", cmd.CommandPath(), m[0])
		}
	}
	return nil
}

func TestManualNamesOnlyExistingCommandsAndFlags(t *testing.T) {
	root, count := newRoot(stdio{}), 0
	root.InitDefaultCompletionCmd()
	for _, wrong := range []string{"group add", "status --all", "explain xyzzy"} {
		if checkMention(root, wrong) == nil {
			t.Errorf("%q is accepted", wrong)
		}
	}
	pages := []string{"../../README.md"}
	for _, pattern := range []string{"*.md", "*/*.md", "*/*/*.md"} {
		found, err := filepath.Glob("../../docs/" + pattern)
		if err != nil {
			t.Fatal(err)
		}
		pages = append(pages, found...)
	}
	for _, page := range pages {
		text := readAll(t, page)
		for _, m := range slices.Concat(mentioned.FindAllStringSubmatch(text, -1), mentionedBriefly.FindAllStringSubmatch(text, -1)) {
			count++
			if err := checkMention(root, m[1]); err != nil && !notACommand.MatchString(m[1]) {
				t.Errorf("%s: %q: %v", page, m[1], err)
			}
		}
	}
	if count < 500 {
		t.Errorf("only %d commands were found", count)
	}
}
