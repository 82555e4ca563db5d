package health

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/reference"
)

const problemsIntro = "# Problems and alerts\n\n" +
	"Find a [problem](#problems) from `diarchy status`, or a Prometheus [alert](#alerts), and follow its runbook. `diarchy explain NAME` prints it.\n\n" +
	"## Problems\n\n" +
	"The names appear in `diarchy status`, in the web UI, and in the metrics `diarchy_cluster_problem` and `diarchy_group_problem`.\n\n" +
	"- *Critical* means that a group accepts no writes or that its replicas disagree. A cluster with only *notes* is healthy.\n" +
	"- `status` reports the cause, and lists its symptoms in the field `covers`. `diarchy_group_problem` includes the symptoms.\n" +
	"- The command printed below a problem never discards a node or data. Such commands appear only in the problem's text.\n\n" +
	"| Problem | Severity | Meaning | Related alerts | Runbook |\n|---|---|---|---|---|\n"

const alertsIntro = "\n## Alerts\n\n" +
	"[The rules file](../../deploy/monitoring/diarchy.rules.yml) has the expressions and thresholds.\n\n" +
	"| Alert | Severity | Fires after | Summary | Runbook |\n|---|---|---|---|---|\n"

type documentedProblem struct {
	severity, meaning, runbook string
	alerts                     []string
}

type alertRule struct{ expr, severity, delay, summary, runbook string }

func TestProblemReference(t *testing.T) {
	problems, rules := documentedProblems(t), alertRules(t)
	var page strings.Builder
	page.WriteString(problemsIntro)
	for _, name := range slices.Sorted(maps.Keys(problems)) {
		p := problems[name]
		var alerts []string
		for _, alert := range p.alerts {
			rule, ok := rules[alert]
			if !ok {
				t.Fatalf("the problem %s names the alert %s, which has no rule", name, alert)
			}
			p.runbook = cmp.Or(p.runbook, rule.runbook)
			alerts = append(alerts, "`"+alert+"`")
		}
		fmt.Fprintf(&page, "| `%s` | %s | %s | %s | %s |\n", name, p.severity, p.meaning, strings.Join(alerts, ", "), runbookLink(t, name, p.runbook))
	}
	page.WriteString(alertsIntro)
	for _, name := range slices.Sorted(maps.Keys(rules)) {
		r := rules[name]
		fmt.Fprintf(&page, "| `%s` | %s | %s | %s | %s |\n", name, r.severity, r.delay, r.summary, runbookLink(t, name, r.runbook))
	}
	reference.Check(t, "./internal/node/health", "../../../docs/reference/problems.md", page.String())
}

func TestEveryProblemIsDocumented(t *testing.T) {
	documented, reported := documentedProblems(t), reportedProblems(t)
	for name := range reported {
		if _, ok := documented[name]; !ok {
			t.Errorf("add the problem %q to testdata/problems.txt, and run: go test ./internal/node/health -run TestProblemReference -update", name)
		}
	}
	for name := range documented {
		if !reported[name] {
			t.Errorf("testdata/problems.txt has the problem %q, which reportedProblems does not find in the source", name)
		}
	}
}

func TestEveryProblemHasAnAlert(t *testing.T) {
	const catchAll = "DiarchyProblem"
	var caught []string
	for name, p := range documentedProblems(t) {
		switch {
		case slices.Contains(p.alerts, catchAll):
			caught = append(caught, name)
		case len(p.alerts) == 0 && p.severity != "note" && name != "moving" && name != "draining":
			t.Errorf("testdata/problems.txt: give the problem %s an alert of its own, or %s", name, catchAll)
		}
	}
	slices.Sort(caught)
	if want := `problem=~"` + strings.Join(caught, "|") + `"`; !strings.Contains(alertRules(t)[catchAll].expr, want) {
		t.Errorf("the rule of %s must match %s", catchAll, want)
	}
}

// reportedProblems finds the names of problems in the package's source.
func reportedProblems(t *testing.T) map[string]bool {
	names := map[string]bool{"short-of-memory": true, "short-of-disk": true} // these and the conditions' names are computed
	for _, c := range []service.Condition{
		service.Unreachable, service.Stopped, service.Starting, service.DiskHangs, service.DiskFull, service.DiskSlow,
		service.CutOff, service.Impaired, service.Behind, service.MachineDown, service.MachineSlow,
	} {
		names[nameOf(c)] = true
	}
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	files = append(files, "../../../framework/internal/placer/explain.go")
	ignored := regexp.MustCompile(`//.*|[cC]ommand\("[a-z-]+"|"add-learner"`) // comments, and commands of the CLI
	// A name is a string with hyphens, or a single word in one of the places that take a name.
	name := regexp.MustCompile(`"([a-z]+(?:-[a-z]+)+)"|(?:\b(?:add|addInstead|warn)\((?:[\w.()]+, )?|Name: |name := |const \w+ = )"([a-z]+)"`)
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		for _, m := range name.FindAllStringSubmatch(ignored.ReplaceAllString(fileText(t, file), ""), -1) {
			names[m[1]+m[2]] = true
		}
	}
	return names
}

func documentedProblems(t *testing.T) map[string]documentedProblem {
	problems := map[string]documentedProblem{}
	separator := regexp.MustCompile(` *\| *`)
	for line := range strings.Lines(fileText(t, "testdata/problems.txt")) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		cells := separator.Split(strings.TrimSpace(line), -1)
		if len(cells) != 5 {
			t.Fatalf("testdata/problems.txt: expected five columns: %s", line)
		}
		problems[cells[0]] = documentedProblem{severity: cells[1], meaning: cells[2], alerts: strings.Fields(cells[3]), runbook: cells[4]}
	}
	return problems
}

func alertRules(t *testing.T) map[string]alertRule {
	rules := map[string]alertRule{}
	label := regexp.MustCompile(`\{\{ \$labels\.(\w+) \}\}`)
	for _, rule := range strings.Split(fileText(t, "../../../deploy/monitoring/diarchy.rules.yml"), "- alert: ")[1:] {
		find := func(pattern string) string {
			if m := regexp.MustCompile(pattern).FindStringSubmatch(rule); m != nil {
				return m[1]
			}
			return ""
		}
		rules[find(`^(\w+)`)] = alertRule{
			expr:     find(`expr: (.*)`),
			severity: cmp.Or(find(`severity: (\w+)`), "as the problem"),
			delay:    cmp.Or(find(`\n +for: (\w+)`), "0m"),
			summary:  label.ReplaceAllString(strings.ReplaceAll(find(`summary: '(.*)'`), "''", "'"), "*$1*"),
			runbook:  find(`runbook_url: \S+/docs/(\S+)`),
		}
	}
	return rules
}

// runbookLink takes a path below docs/. The tests of internal/testkit/arch check that the link resolves.
func runbookLink(t *testing.T, owner, target string) string {
	if target == "" {
		t.Fatalf("%s has no runbook", owner)
	}
	page, _, _ := strings.Cut(path.Base(target), ".md")
	return fmt.Sprintf("[%s](../%s)", page, target)
}

func fileText(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
