package promises

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

// recording is the environment variable that `make released` sets. If it is set, new lines
// are added to the released lists.
const recording = "RECORD_RELEASE"

// Keep compares today's lines with a list of what earlier releases promised. The test fails if a
// line of that list is missing today. New lines are no failure, and `make released` adds them to
// the list.
func Keep(t testing.TB, list string, today []string) {
	t.Helper()
	KeepRenamed(t, list, today, func(line string) string { return line })
}

// KeepRenamed is Keep for lists with names that may change. The function "current"
// replaces the names in a released line by today's names.
func KeepRenamed(t testing.TB, list string, today []string, current func(string) string) {
	t.Helper()
	path := filepath.Join(dir(t), list+".txt")
	b, err := os.ReadFile(path)
	if err != nil && os.Getenv(recording) == "" {
		t.Fatal(err)
	}
	released := strings.FieldsFunc(string(b), func(r rune) bool { return r == '\n' })
	have := map[string]bool{}
	for _, line := range today {
		have[line] = true
	}
	for _, line := range released {
		now := current(line)
		if !have[now] {
			t.Errorf("%s: removed or changed since its release: %s\nPrograms rely on it: keep it, and add the new one beside it.", list, line)
		}
		delete(have, now)
	}
	if os.Getenv(recording) == "" {
		return
	}
	for line := range have {
		released = append(released, line)
	}
	slices.Sort(released)
	if err := os.WriteFile(path, []byte(strings.Join(released, "\n")+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
}

// Root returns the module's directory, for the tests of any package.
func Root(t testing.TB) string {
	t.Helper()
	root, err := program.Root()
	if err != nil {
		t.Fatal(err)
	}
	return root
}

func dir(t testing.TB) string {
	return filepath.Join(Root(t), "internal", "testkit", "promises", "testdata")
}
