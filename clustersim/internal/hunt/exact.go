package hunt

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strings"

	"github.com/diarchy/diarchy/clustersim/internal/trace"
)

// origin is what an exact run depends on, besides its plan.
type origin struct {
	commit, goVersion, processor string
}

// findOrigin describes this checkout and computer. goVersion is "" if the workers have that of this program.
func findOrigin(goVersion string) origin {
	o := origin{"unknown", cmp.Or(goVersion, runtime.Version()), runtime.GOOS + "/" + runtime.GOARCH}
	git := exec.Command("git", "describe", "--always", "--abbrev=12", "--exclude=*", "--dirty=, with changed files")
	git.Dir = packageDir
	if out, err := git.Output(); err == nil {
		o.commit = strings.TrimSpace(string(out))
	}
	info, _ := os.ReadFile("/proc/cpuinfo") // only Linux has it
	if m := modelLine.FindSubmatch(info); m != nil {
		o.processor += ", " + string(m[1])
	}
	return o
}

func (o origin) String() string {
	return fmt.Sprintf("Commit:    %s\nGo:        %s\nProcessor: %s", o.commit, o.goVersion, o.processor)
}

var (
	modelLine  = regexp.MustCompile(`(?m)^model name\s*: (.+)$`)
	digestLine = regexp.MustCompile(`(?m)^\s*Digest: +([0-9a-f]{16})$`)
)

// howToRepeat returns the command that runs the file of an outcome, and what that run depends on.
func (h *hunt) howToRepeat(o outcome, path string) string {
	file := "file=" + path
	if strings.Contains(file, " ") {
		file = `"` + file + `"`
	}
	test := "go test -count=1 -v"
	if tags := ownTags(); tags != "" {
		test += " -tags " + tags
	}
	test += fmt.Sprintf(" -run '%s' %s", pattern(h.t.Name()), strings.TrimSuffix(buildInfo().Path, ".test"))
	if o.digest == "" {
		return fmt.Sprintf("%s='%s exact=off repeat=10 shrink=0' %s\n\nThis run had Go's unchanged runtime, so the next ones will differ from it.\n%v",
			variable, file, test, h.origin)
	}
	return fmt.Sprintf("GOTOOLCHAIN=%s %s='%s shrink=0' %s\n\nDigest:    %s\n%v", h.origin.goVersion, variable, file, test, o.digest, h.origin)
}

// readDigest returns the digest that goes with the result of readPlan, or "".
func readDigest(file string) string {
	all := digestLine.FindAllStringSubmatch(file, -1)
	if len(all) == 0 {
		return ""
	}
	return all[len(all)-1][1]
}

// compareWithFile says whether a run was the one in the file. Another run is no failure, since a fix changes it.
func (h *hunt) compareWithFile(o outcome) {
	switch h.recorded {
	case "":
	case o.digest:
		h.t.Logf("this was an exact replay of the run in %s", h.file)
	default:
		h.t.Logf("this was NOT the run in %s. That needs an exact run of the unchanged plan, and the file's commit, Go and kind of processor. Here they are:\n%v",
			h.file, h.origin)
	}
}

// verifyDigest makes a run once more, and fails the test if the two differ.
func (h *hunt) verifyDigest(first outcome) {
	second, err := h.runAgain(first.plan)
	if !h.check(err) {
		return
	}
	if first.digest == second.digest {
		h.t.Logf("seed %d has repeated exactly", first.plan.Seed)
		return
	}
	inFirst, inSecond := trace.FirstDifference(first.lines, second.lines)
	h.t.Errorf("seed %d does not replay exactly: its digest was %s, and then %s. The first lines that differ are\n%s%s"+
		`Look for something that the simulation does not control; see "Exact replay" in docs/internals/simulation.md`,
		first.plan.Seed, first.digest, second.digest, cmp.Or(inFirst, "(the end)\n"), cmp.Or(inSecond, "(the end)\n"))
}
