package embedding

import (
	"log"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/testkit/program"
	"golang.org/x/mod/semver"
)

// These are read after all imports are initialised, and before TestMain changes the logger and
// 'go test -json' changes os.Stderr.
var logWriter, logFlags, stderr = log.Writer(), log.Flags(), os.Stderr

func TestImportLeavesTheStandardLogger(t *testing.T) {
	if logWriter != stderr || logFlags != log.LstdFlags {
		t.Errorf("package log writes to a %T, with flags %d", logWriter, logFlags)
	}
}

// goTool runs the go command without a network.
func goTool(t *testing.T, args ...string) string {
	t.Helper()
	if err := program.NoteSources(); err != nil {
		t.Fatal(err)
	}
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "GOPROXY=off"), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go %s: %v\n%s%s", strings.Join(args, " "), err, out, &stderr)
	}
	return string(out)
}

func textOf(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Every program that embeds a node pays for a module that this package links. So a new one must
// be a decision: it needs its place in the table of docs/reference/dependencies.md.
func TestLinkedModulesAreTheDocumentedOnes_extended(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the table is for Linux")
	}
	_, table, _ := strings.Cut(textOf(t, "docs/reference/dependencies.md"), "## What an embedding program links\n")
	table, _, _ = strings.Cut(table, "\n## ")
	for _, tag := range []string{"", "diarchy_nowal", "diarchy_nooldstores"} {
		documented := []string{"diarchy/diarchy"}
		for _, row := range regexp.MustCompile(`(?m)^\| (.*) \| (.*) \|$`).FindAllStringSubmatch(table, -1)[1:] {
			if tag == "" || !strings.Contains(row[1], tag) {
				documented = append(documented, strings.Split(row[2], ", ")...)
			}
		}
		listed := goTool(t, "list", "-deps", "-tags="+tag, "-f", "{{with .Module}}{{.Path}}{{end}}", ".")
		linked := strings.Fields(strings.ReplaceAll(listed, "github.com/", ""))
		slices.Sort(documented)
		slices.Sort(linked)
		if linked = slices.Compact(linked); !slices.Equal(linked, documented) {
			t.Errorf("with the tag %q, a program links\n%v\nbut docs/reference/dependencies.md says\n%v", tag, linked, documented)
		}
	}
}

// The versions that docs/getting-started/installing.md excludes must be newer than those in go.mod. Otherwise the
// advice is outdated, and would even keep a program from using the version that Diarchy needs.
func TestExcludedVersionsAreUpdates(t *testing.T) {
	excluded := regexp.MustCompile(`-exclude (\S+)@(\S+)`).FindAllStringSubmatch(textOf(t, "docs/getting-started/installing.md"), -1)
	if len(excluded) == 0 {
		t.Fatal("docs/getting-started/installing.md excludes nothing")
	}
	for _, e := range excluded {
		used := regexp.MustCompile(`\t` + regexp.QuoteMeta(e[1]) + ` (\S+)`).FindStringSubmatch(textOf(t, "go.mod"))
		if used == nil || semver.Compare(e[2], used[1]) <= 0 {
			t.Errorf("docs/getting-started/installing.md excludes %s %s, and go.mod has %q", e[1], e[2], used)
		}
	}
}

func TestProgramWithoutWAL_long(t *testing.T) {
	if race.Enabled {
		t.Skip("the race detector does not watch the program")
	}
	out := goTool(t, "run", "-tags=diarchy_nowal", "./internal/testkit/embedding/testdata/nowal", t.TempDir())
	if want := "journal works\nboltdb works\nwal is refused\n"; out != want {
		t.Errorf("the program printed\n%s\nexpected\n%s", out, want)
	}
	out = goTool(t, "run", "-tags=diarchy_nooldstores", "./internal/testkit/embedding/testdata/nowal", t.TempDir())
	if want := "journal works\nboltdb is refused\nwal is refused\n"; out != want {
		t.Errorf("without both stores, the program printed\n%s\nexpected\n%s", out, want)
	}
}

func TestTheClientLinksFewModules(t *testing.T) {
	linked := strings.Fields(goTool(t, "list", "-deps", "-f", "{{with .Module}}{{.Path}}{{end}}", "./client"))
	slices.Sort(linked)
	const want = "connectrpc.com/connect github.com/cespare/xxhash/v2 github.com/diarchy/diarchy github.com/google/btree " +
		"golang.org/x/text google.golang.org/protobuf"
	if got := strings.Join(slices.Compact(linked), " "); got != want {
		t.Errorf("the client links %s: see docs/reference/dependencies.md", got)
	}
}
