//go:build unix

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A checkout is a directory with a copy of .ci.
type checkout struct {
	t    *testing.T
	root string
}

func newCheckout(t *testing.T) checkout {
	t.Helper()
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("the scripts need bash")
	}
	root := filepath.Join(t.TempDir(), "checkout")
	if err := os.CopyFS(filepath.Join(root, ".ci"), os.DirFS("../../../.ci")); err != nil {
		t.Fatal(err)
	}
	return checkout{t, root}
}

// pretend replaces the programs that the scripts call. The make target FAILS fails, the script is killed in
// the target STOPS, and the target EDITS changes a file. govulncheck ends with VULN_CODE.
const pretend = `
	apt-get() { :; }
	micromamba() { :; }
	go() {
		[ "$1" = list ] || return "$VULN_CODE"
		printf 'github.com/diarchy/diarchy%s\n' "" /cmd/diarchy /fsm /fsm/kv /new/folder
	}
	git() { if [ "$1" = status ]; then echo "$CHANGES"; else echo "$COMMIT"; fi; }
	make() {
		echo "made $*."
		[ "$1" != "$STOPS" ] || kill $$
		[ "$1" != "$EDITS" ] || CHANGES=" M file"
		[ "$1" != "$FAILS" ] || { echo "FAILED TestIt" >>"$GATE_REPORT"; return 2; }
	}
	. "$0"`

// run runs a script in .ci with its arguments, and with some of the variables of pretend.
func (c checkout) run(line string, variables ...string) (output string, code int) {
	c.t.Helper()
	words := strings.Fields(line)
	words[0] = filepath.Join(c.root, ".ci", words[0])
	cmd := exec.Command("bash", append([]string{"-c", pretend}, words...)...)
	cmd.Env = slices.Concat(cmd.Environ(), strings.Fields("FAILS= STOPS= EDITS= CHANGES= COMMIT=aaaa VULN_CODE=0 ONLY="), variables)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		c.t.Fatal(err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}

// night runs .ci/nightly, and returns the stages that began.
func (c checkout) night(variables ...string) []string {
	c.t.Helper()
	out, _ := c.run("nightly", variables...)
	var stages []string
	for _, m := range regexp.MustCompile(`(?m)^=== (\S+)$`).FindAllStringSubmatch(out, -1) {
		if m[1] != "node" {
			stages = append(stages, m[1])
		}
	}
	return stages
}

// expectStatus checks the lines that 'make nightly-status' prints, without their days.
func (c checkout) expectStatus(lines ...string) {
	c.t.Helper()
	out, code := c.run("nightly status")
	plain := regexp.MustCompile(` \d{4}-\d\d-\d\d| +( )`).ReplaceAllString(out, "$1")
	for _, line := range lines {
		if code != 0 || !strings.Contains(plain, "\n"+line+"\n") || strings.Contains(out, "made") {
			c.t.Errorf("expected %q; exit code %d, and the output\n%s", line, code, out)
		}
	}
}

func TestEachStageHasItsExitCode_extended(t *testing.T) {
	for _, c := range []struct {
		fails, vulnCode string
		code            int
		end             string
	}{
		{"", "0", 0, "all stages have passed\n"},
		{"", "1", 0, "all stages have passed\n"}, // no database can be reached
		{"tools-typescript", "0", 10, "repeat it with: make tools-typescript\n"},
		{"lint", "0", 11, "repeat it with: make lint\n"},
		{"generated", "0", 12, "repeat it with: make generated\n"},
		{"", "3", 13, "repeat it with: make vuln\n"},
		{"test", "0", 14, "FAILED TestIt\nthe stage test has FAILED; repeat it with: make test\n"},
		{"test-extended", "0", 14, "repeat it with: make test-extended\n"},
		{"test-race-core", "0", 15, "repeat it with: make test-race-core\n"},
		{"test-released", "0", 16, "repeat it with: make test-released\n"},
		{"test-simulated", "0", 17, "repeat it with: make test-simulated\n"},
		{"test-macos", "0", 20, "repeat it with: make test-macos\n"},
		{"lint-typescript", "0", 19, "repeat it with: make lint-typescript test-typescript\n"},
		{"test-typescript-sql", "0", 19, "/bin:$PATH make test-typescript-sql\n"},
	} {
		out, code := newCheckout(t).run("run", "FAILS="+c.fails, "VULN_CODE="+c.vulnCode)
		if code != c.code || !strings.HasSuffix(out, c.end) {
			t.Errorf("exit code %d, and the output\n%s\nexpected %+v", code, out, c)
		}
	}
}

func TestTheNightGoesOnAfterAFailure_extended(t *testing.T) {
	c := newCheckout(t)
	out, code := c.run("nightly", "FAILS=procedures")
	_, after, _ := strings.Cut(out, "made procedures.")
	if code != 1 || !strings.Contains(after, "made monitoring.") || !strings.Contains(after, "FAILED TestIt\nthe stage procedures has FAILED") {
		t.Errorf("exit code %d, and the output\n%s", code, out)
	}
	if !strings.Contains(out, "made test-race ONLY=. ./cmd/... ./new/....") {
		t.Errorf("the last part does not have just the folders that no other part has:\n%s", out)
	}
	c.expectStatus("procedures never, and then FAILED on aaaa", "monitoring aaaa")
	if again := c.night(); !slices.Equal(again, []string{"procedures"}) {
		t.Errorf("the next night ran %v", again)
	}
	c.night("COMMIT=bbbb", "FAILS=monitoring")
	c.expectStatus("procedures bbbb", "monitoring aaaa, and then FAILED on bbbb")
}

func TestTheNightGoesOnWhereItStopped_extended(t *testing.T) {
	all := newCheckout(t).night()
	at := slices.Index(all, "monitoring")
	for commit, want := range map[string][]string{"aaaa": all[at:], "bbbb": slices.Concat(all[at:], all[:at])} {
		c := newCheckout(t)
		c.night("STOPS=monitoring")
		c.expectStatus("procedures aaaa", "monitoring never")
		if got := c.night("COMMIT=" + commit); !slices.Equal(got, want) {
			t.Errorf("on commit %s it ran %v, expected %v", commit, got, want)
		}
	}
}

func TestOnlyAWholeStageOnUnchangedFilesCounts_extended(t *testing.T) {
	for variable, status := range map[string]string{
		"ONLY=./server": "never", "FAILS=tools-typescript": "never", "CHANGES= M file": "aaaa+", "EDITS=monitoring": "aaaa+",
	} {
		c := newCheckout(t)
		c.night(variable)
		c.expectStatus("monitoring " + status)
		if again := c.night("CHANGES= M file"); !slices.Contains(again, "monitoring") {
			t.Errorf("after a night with %s, the next ran only %v", variable, again)
		}
	}
}
