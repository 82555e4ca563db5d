//go:build unix

package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const enginesPage = "../../docs/engines/engines.md"

// runFromEnginesPage runs the page's command that has the given flag, with another value for that flag.
func runFromEnginesPage(t *testing.T, flag, value string) {
	t.Helper()
	line := regexp.MustCompile(`(?m)^    diarchy (.* ` + flag + ` .*)$`).FindStringSubmatch(contentOf(t, enginesPage))
	if line == nil {
		t.Fatalf("%s has no command with %s", enginesPage, flag)
	}
	args := strings.Fields(line[1])
	args[slices.Index(args, flag)+1] = value
	c := start(t, []string{"TMPDIR=" + tempHere(t)}, args...)
	if code := c.wait(t); code != 0 {
		t.Fatalf("exit code %d:\n%s", code, c.output())
	}
}

func contentOf(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestManualHasThePictureOfItsSimulation(t *testing.T) {
	t.Parallel()
	const kept = "../../docs/engines/pictures/sim.svg"
	drawn := filepath.Join(t.TempDir(), "sim.svg")
	runFromEnginesPage(t, "--svg", drawn)
	if contentOf(t, drawn) != contentOf(t, kept) {
		t.Errorf("the command in %s no longer draws %s: draw it again, and check what the page says about it", enginesPage, kept)
	}
}

// No two real runs are equal. So the manual's pictures, and new ones, must both have the steps that the page explains.
func TestManualHasThePicturesOfItsComparison_long(t *testing.T) {
	dir := t.TempDir()
	runFromEnginesPage(t, "--out", dir)
	for name, steps := range map[string][]string{
		"write.svg": {"AppendEntries,", "Prepare,", "syncs its log", "commits 1 command"},
		"read.svg":  {"Heartbeat,", "Commit,"},
		"failover-pause-leader.svg": {
			"RequestPreVote", "RequestVote", "syncs its term", "syncs its vote", "AppendEntries",
			"StartViewChange", "DoViewChange", "syncs its view", "StartView<",
		},
	} {
		for _, path := range []string{filepath.Join(dir, name), filepath.Join(filepath.Dir(enginesPage), "pictures", name)} {
			for _, step := range steps {
				if !strings.Contains(contentOf(t, path), step) {
					t.Errorf("%s lacks %q", path, step)
				}
			}
		}
	}
}
