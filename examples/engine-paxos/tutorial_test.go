package main

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/testkit/program"
)

var update = flag.Bool("update", false, "write the tutorial's output and pictures")

const (
	tutorial = "../../docs/engines/tutorial.md"
	pictures = "../../docs/engines/pictures/"
)

// blocks returns the label and the text of the tutorial's blocks in a language.
func blocks(t *testing.T, language string) (found [][2]string) {
	t.Helper()
	for _, m := range regexp.MustCompile("(?ms)^```"+language+" ?([^\n]*)\n(.*?)^```$").FindAllStringSubmatch(read(t, tutorial), -1) {
		found = append(found, [2]string{m[1], m[2]})
	}
	if len(found) == 0 {
		t.Fatalf("the tutorial has no block of %s", language)
	}
	return found
}

// expectShown checks the block of text with a label.
func expectShown(t *testing.T, label, want string) {
	t.Helper()
	before, rest, _ := strings.Cut(read(t, tutorial), "```text "+label+"\n")
	shown, after, _ := strings.Cut(rest, "```\n")
	if *update {
		must(t, os.WriteFile(tutorial, []byte(before+"```text "+label+"\n"+want+"```\n"+after), 0o644))
	} else if shown != want {
		t.Errorf("the tutorial's output %q is outdated: run this test with -update\n%s", label, want)
	}
}

func TestTutorialQuotesTheExample(t *testing.T) {
	files, err := filepath.Glob("paxos/*.go")
	must(t, err)
	var source string
	for _, name := range files {
		source += read(t, name)
	}
	for _, b := range blocks(t, "go") {
		for declaration := range strings.SplitAfterSeq(b[1], "\n}\n") {
			if b[0] == "" && !strings.Contains(source, strings.TrimSpace(declaration)) {
				t.Errorf("the example does not have this code:\n%s", declaration)
			}
		}
	}
}

func TestTutorialSkeleton_long(t *testing.T) {
	files := map[string]string{}
	for _, b := range blocks(t, "go") {
		if b[0] != "" {
			files["testdata/mine/"+b[0]] = b[1]
		}
	}
	binary := filepath.Join(t.TempDir(), "mine.test")
	goWith(t, files, "test", "-vet=off", "-c", "-o", binary, "./testdata/mine")
	run := exec.Command(binary)
	run.Env = append(os.Environ(), "TMPDIR="+t.TempDir())
	out, _ := run.Output()
	said := regexp.MustCompile(`progress: .*\n`).Find(out)
	if said == nil || !strings.Contains(string(out), "EXPLORE_SEED=1 EXPLORE_RUNS=1 go test -run '^TestExplore$'") {
		t.Fatalf("the test prints:\n%s", out)
	}
	expectShown(t, "skeleton", string(said))
}

func TestTutorialPass_long(t *testing.T) {
	out, err := exec.Command("go", "test", "-count=1", "-v", "-run", "^TestExplore$", "./paxos").CombinedOutput()
	said := regexp.MustCompile(`(?s)(TestExplore: .*)--- PASS`).FindSubmatch(out)
	if err != nil || said == nil {
		t.Fatalf("%v\n%s", err, out)
	}
	expectShown(t, "pass", string(said[1]))
}

func TestTutorialBugs_extended(t *testing.T) {
	must(t, program.NoteSources())
	diffs := blocks(t, "diff")
	for i, label := range []string{"minority", "promise", "highest"} {
		b := bug{file: diffs[i][0]}
		for line := range strings.Lines(diffs[i][1]) {
			if line[0] == '-' {
				b.old += line[1:]
			} else {
				b.new += line[1:]
			}
		}
		f := search(t, b, 3000)
		if i == 0 {
			expectShown(t, label, f.String())
		} else {
			expectShown(t, label, f.Violation+"\n")
		}
		picture := pictures + "paxos-" + label + ".svg"
		if *update {
			must(t, os.WriteFile(picture, []byte(f.Diagram), 0o644))
		} else if read(t, picture) != f.Diagram {
			t.Errorf("%s is outdated: run this test with -update", picture)
		}
	}
}
