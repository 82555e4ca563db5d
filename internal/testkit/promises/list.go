package promises

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

// recording is the environment variable that `make released` sets. If it is set, the released
// lists gain the new lines, and lose those of the named breaks.
const recording = "RECORD_RELEASE"

// Keep compares today's lines with a list of what earlier releases promised. The test fails if a
// line of that list is missing today, unless the changelog names it as a break. New lines are no
// failure, and `make released` adds them to the list.
func Keep(t testing.TB, list string, today []string) {
	t.Helper()
	record(t, list, keep(t, list, today, func(line string) string { return line }))
}

// keep does the comparison of Keep, and returns the list for the next release. The function "current"
// replaces the names in a released line by today's names.
func keep(t testing.TB, list string, today []string, current func(string) string) (next []string) {
	t.Helper()
	path := filepath.Join(dir(t), list+".txt")
	b, err := os.ReadFile(path)
	if err != nil && os.Getenv(recording) == "" {
		t.Fatal(err)
	}
	changelog, err := os.ReadFile(filepath.Join(Root(t), "CHANGELOG.md"))
	if err != nil {
		t.Fatal(err)
	}
	released := strings.FieldsFunc(string(b), func(r rune) bool { return r == '\n' })
	next, broken := compare(list, released, today, current, namedBreaks(string(changelog)))
	for _, line := range broken {
		advice := fmt.Sprintf("Keep it, or name the break in CHANGELOG.md by the start of %q: see 'A break' in CONTRIBUTING.md.", subjectOf(list, line))
		if opensData(list, line) {
			advice = "Deployed builds rely on it: keep it, and add the new one beside it."
		}
		t.Errorf("%s: removed or changed since its release: %s\n%s", list, line, advice)
	}
	return next
}

// record replaces a list, if a release is being recorded.
func record(t testing.TB, list string, lines []string) {
	t.Helper()
	if os.Getenv(recording) == "" {
		return
	}
	if err := os.WriteFile(filepath.Join(dir(t), list+".txt"), []byte(strings.Join(lines, "\n")+"\n"), 0o644); err != nil {
		t.Fatal(err)
	}
}

// compare returns the list as the next release records it, and the released lines that are missing
// today although no break allows that.
func compare(list string, released, today []string, current func(string) string, named breaks) (next, broken []string) {
	have := map[string]bool{}
	for _, line := range today {
		have[line] = true
	}
	for _, line := range released {
		now := current(line)
		if !have[now] {
			if named.cover(list, line) && !opensData(list, line) {
				continue
			}
			broken = append(broken, line)
		}
		next = append(next, line)
		delete(have, now)
	}
	next = slices.AppendSeq(next, maps.Keys(have))
	slices.Sort(next)
	return next, broken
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
