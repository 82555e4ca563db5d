package arch

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

// signalsByID has the files that may turn a number into the target of a signal. Apart from package offspring,
// they signal their own group or their own running children, or only ask whether a process exists.
var signalsByID = []string{
	"internal/base/system/offspring/offspring.go", "internal/base/system/offspring/group_unix.go",
	"internal/base/system/subprocess/group_unix.go", "internal/base/system/tether/group_unix.go",
	"internal/base/system/tether/tree_linux.go",     // finds its descendants itself, and checks the time at which each has started
	"internal/base/system/tether/terminal_linux.go", // only asks whether the terminal's process group exists
	"plugins/memory_linux.go", "plugins/system_unix.go",
	"plugins/internal/confine/start_linux_test.go", // only asks, with signal 0, whether it may signal the test and its child
	"examples/ondisk/bank_test.go",                 // is meant to be copied, so it uses no internal package
}

func TestOnlyOwnProcessesGetSignals(t *testing.T) {
	byID := regexp.MustCompile(`\b((syscall|unix)\.(Kill|Tgkill)|os\.FindProcess)\(|\b(p[k]ill|kill[a]ll)\b`)
	root := os.DirFS("../../..")
	err := fs.WalkDir(root, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || slices.Contains(signalsByID, path) || !strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, ".sh") {
			if err == nil && program.Foreign(d) {
				return fs.SkipDir
			}
			return err
		}
		text, err := fs.ReadFile(root, path)
		for i, line := range strings.Split(string(text), "\n") {
			if byID.MatchString(line) && !strings.Contains(line, "(os.Getpid())") {
				t.Errorf("%s:%d may signal a stranger: use the os.Process of a command, or package internal/base/system/offspring", path, i+1)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
