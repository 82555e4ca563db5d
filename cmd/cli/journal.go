package cli

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/base/files/glob"
	"github.com/spf13/cobra"
)

func journalCommand(stdio) *cobra.Command {
	return parent(&cobra.Command{
		Use: "journal", Short: "Inspect the journal, an engine's files on disk",
		Example: "  diarchy journal inspect /var/lib/diarchy --group orders",
	}, journalInspectCommand())
}

const journalInspectLong = `Print the contents of a replica's journal: the replica's identity, its votes and terms,
each log entry with its checksum's result, and its snapshots. It only reads, and needs no
running node. The journal may be corrupt. It may also belong to a running node; entries
that the node is writing at that moment then look torn.

PATH is a node's data_dir, a replica's directory, or a file in one. If a data_dir has
several journals, they are listed; choose one with --group. Groups on vsr have a journal,
and groups on raft have one if their log_store is "journal". Each switch of
engines begins a new era with a directory of its own, so a group that is switching has two.`

func journalInspectCommand() *cobra.Command {
	var group string
	cmd := &cobra.Command{
		Use: "inspect PATH", Short: "Print the contents of a replica's journal; needs no running node", Long: journalInspectLong,
		Example: "  diarchy journal inspect /var/lib/diarchy\n  diarchy journal inspect /var/lib/diarchy --group orders",
		Args:    exactly("PATH"),
		RunE: func(cmd *cobra.Command, args []string) error {
			found, err := findJournals(args[0])
			if err != nil {
				return err
			}
			if group != "" {
				var others []string
				found = slices.DeleteFunc(found, func(j foundJournal) bool {
					others = append(others, j.Group)
					return j.Group != group && j.ID != group
				})
				if len(found) == 0 {
					return usagef("no journal of a group %q is in %s, only of %s", group, args[0], strings.Join(others, ", "))
				}
			}
			if len(found) == 2 { // if one of them is the system group, the user means the other one
				found = slices.DeleteFunc(found, func(j foundJournal) bool { return j.Group == service.SystemGroup })
			}
			if len(found) > 1 {
				return listJournals(cmd, found)
			}
			return inspectJournal(cmd, found[0])
		},
	}
	cmd.Flags().StringVarP(&group, "group", "g", "", "print the journal of this group (name or id), if PATH is a data_dir")
	return cmd
}

// foundJournal is a directory with a journal to inspect.
type foundJournal struct {
	Group  string `json:"group"`
	ID     string `json:"id"`
	Engine string `json:"engine"`
	Dir    string `json:"directory"`
	// Era counts the group's switches of engines before this journal.
	Era int `json:"era,omitempty"`
}

// journalsOf returns the journal of a replica, and during a switch of engines that of the next era.
func journalsOf(r framework.LocalReplica) (found []foundJournal) {
	g := &r.Group
	if i, ok := inspectors[g.Engine]; ok && (i.always || i.holds(r.EngineDir)) {
		found = append(found, foundJournal{g.Name, g.ID.String(), g.Engine, r.EngineDir, g.Era.Number})
	}
	if w := g.Switch; w != nil {
		if i, ok := inspectors[w.Settings.Engine]; ok && i.holds(r.NextEngineDir) {
			found = append(found, foundJournal{g.Name, g.ID.String(), w.Settings.Engine, r.NextEngineDir, w.To.Number})
		}
	}
	return found
}

// journalsAt returns the journals of a replica. If the path is in the directory of one era, it returns only that.
func journalsAt(path string, r framework.LocalReplica) ([]foundJournal, error) {
	found := journalsOf(r)
	home := filepath.Dir(r.EngineDir)
	abs, _ := filepath.Abs(path) // LocalReplicaAt has done the same
	inside, _ := strings.CutPrefix(abs, home+string(filepath.Separator))
	if name, _, _ := strings.Cut(inside, string(filepath.Separator)); name == "engine" || strings.HasPrefix(name, "engine-") {
		dir := filepath.Join(home, name)
		if found = slices.DeleteFunc(found, func(j foundJournal) bool { return j.Dir != dir }); len(found) == 0 {
			found = journalsByFiles(dir) // an era that is over, or was called off
		}
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("%s belongs to group %q on engine %s, which keeps no journal of its own: %s", path, r.Group.Name, r.Group.Engine, journalHint())
	}
	return found, nil
}

// journalsByFiles returns those of the directories that have the files of some engine.
func journalsByFiles(dirs ...string) (found []foundJournal) {
	for _, d := range dirs {
		for name, i := range inspectors {
			if i.holds(d) {
				found = append(found, foundJournal{Engine: name, Dir: d})
			}
		}
	}
	return found
}

// findJournals returns the journals at a path. For a node's data directory these are all
// its journals. For a replica's directory, or a file in it, it is the journal of that
// replica.
func findJournals(path string) ([]foundJournal, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("look for a journal: %w", err)
	}
	if err := backup.Describe(path); err != nil {
		return nil, err
	}
	if _, err := os.Stat(filepath.Join(path, "node.json")); err == nil {
		return journalsIn(path)
	}
	r, err := framework.LocalReplicaAt(path)
	if err == nil {
		return journalsAt(path, r)
	}
	// The journal may be a copy outside of a data directory, or group.json may be damaged.
	// Then only the names of the journal's files show which engine it belongs to.
	dir := path
	if !info.IsDir() {
		dir = filepath.Dir(path)
	}
	if found := journalsByFiles(dir, filepath.Dir(dir)); len(found) > 0 {
		return found[len(found)-1:], nil // raft's journal is a directory in that of its engine
	}
	for _, pattern := range []string{"engine*", "replica/engine*"} {
		if found := journalsByFiles(glob.In(dir, pattern)...); len(found) > 0 {
			return found, nil
		}
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("look for a journal: %w", err)
	}
	return nil, fmt.Errorf("%s is neither a node's data_dir nor a journal, nor a file in one: expected the data_dir of a node's configuration, or a directory below its groups/", path)
}

func journalsIn(dataDir string) ([]foundJournal, error) {
	replicas, err := framework.LocalReplicas(dataDir)
	if err != nil {
		return nil, fmt.Errorf("look for journals: %w", err)
	}
	var found []foundJournal
	var others []string
	for _, r := range replicas {
		if own := journalsOf(r); len(own) > 0 {
			found = append(found, own...)
		} else {
			others = append(others, fmt.Sprintf("%s (%s)", r.Group.Name, r.Group.Engine))
		}
	}
	if len(found) == 0 {
		return nil, fmt.Errorf("no replica in %s has a journal to inspect; there are: %s; %s", dataDir, orDash(strings.Join(others, ", ")), journalHint())
	}
	return found, nil
}

func journalHint() string {
	return `groups on vsr have one, and so do groups on raft whose log_store is "journal"`
}

func listJournals(cmd *cobra.Command, found []foundJournal) error {
	rows := [][]string{}
	for _, j := range found {
		rows = append(rows, []string{j.Group, j.Engine, j.Dir})
	}
	if err := table(cmd, found, []string{"GROUP", "ENGINE", "DIRECTORY"}, rows); err != nil || jsonOutput(cmd) {
		return err
	}
	_, err := fmt.Fprintln(cmd.ErrOrStderr(), "there are several journals: choose with --group, or give a directory")
	return err
}

func inspectJournal(cmd *cobra.Command, j foundJournal) error {
	w := cmd.OutOrStdout()
	var text strings.Builder
	if jsonOutput(cmd) {
		w = &text
	}
	if j.Era > 0 {
		fmt.Fprintf(w, "era %d: each switch of engines begins a new log, with a group id of its own and positions from 1\n", j.Era)
	}
	if err := inspectors[j.Engine].print(j.Dir, w); err != nil {
		return fmt.Errorf("inspect the journal in %s: %w", j.Dir, err)
	}
	if jsonOutput(cmd) {
		printJSON(cmd.OutOrStdout(), struct {
			foundJournal
			Lines []string `json:"lines"`
		}{j, strings.Split(strings.TrimSuffix(text.String(), "\n"), "\n")})
	}
	return nil
}

// inspector finds and prints the files of one engine, without running the engine.
type inspector struct {
	always bool // true if this engine always has a journal; then missing files are an error
	// holds reports whether a directory contains files of the engine.
	holds func(dir string) bool
	print func(dir string, w io.Writer) error
}

func hasAnyFile(dir string, patterns ...string) bool {
	for _, p := range patterns {
		if len(glob.In(dir, p)) > 0 {
			return true
		}
	}
	return false
}
