package manual

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
)

func namesIn(t *testing.T, file, pattern string) (names []string) {
	t.Helper()
	text, err := os.ReadFile("../../" + file)
	for _, m := range regexp.MustCompile(pattern).FindAllSubmatch(text, -1) {
		names = append(names, string(m[1]))
	}
	if len(names) == 0 {
		t.Fatalf("no names in %s: %v", file, err)
	}
	return names
}

// Package health checks that its list has every problem that a node reports.
func TestEveryNameIsExplained(t *testing.T) {
	names := map[Kind][]string{
		Problem: namesIn(t, "internal/node/health/testdata/problems.txt", `(?m)^([a-z-]+) \|`),
		Alert:   namesIn(t, "deploy/monitoring/diarchy.rules.yml", `- alert: (\w+)`),
	}
	for _, row := range pb.Table {
		names[Error] = append(names[Error], row.Code)
	}
	for kind, list := range names {
		for _, name := range list {
			i := slices.IndexFunc(Entries(), func(e Entry) bool { return e.Kind == kind && e.Name == name && e.Meaning != "" })
			if i < 0 {
				t.Errorf("the %s %s has no explanation: regenerate its reference page, as CONTRIBUTING.md describes", kind, name)
				continue
			}
			e := Entries()[i]
			switch runbook := readPage(e.Runbook); {
			case kind == Error && e.Runbook == "":
			case runbook == nil:
				t.Errorf("the runbook %q of the %s %s does not exist", e.Runbook, kind, name)
			case kind != Error && !strings.Contains(runbook[0].markdown, "`"+name+"`"):
				t.Errorf("the runbook %s does not mention the %s `%s`", e.Runbook, kind, name)
			}
		}
	}
	for _, row := range rows(runbooksPage, "Error") {
		for code := range strings.SplitSeq(row["Error"], ", ") {
			if !HasRunbook(strings.Trim(code, "`")) {
				t.Errorf("%s lists %s, which is not an error code", runbooksPage, code)
			}
		}
	}
}

func TestOnlyThePagesForUsersAreEmbedded(t *testing.T) {
	files, err := fs.Glob(os.DirFS("../../docs"), "*/*.md")
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"README"}
	for _, file := range files {
		if !strings.HasPrefix(file, "internals/") {
			want = append(want, strings.TrimSuffix(file, ".md"))
		}
	}
	slices.Sort(want)
	got := slices.Sorted(slices.Values(Pages()))
	if !slices.Equal(got, want) {
		t.Errorf("docs/docs.go embeds\n%q\nbut the pages for users are\n%q", got, want)
	}
}

func TestLinkToAPageForContributorsShowsItsPath(t *testing.T) {
	const path = "docs/internals/architecture.md"
	text, page := Lookup("README").Text(80), string(HTML("README"))
	if !strings.Contains(text, "] "+path+"\n") {
		t.Errorf("no footnote is %s:\n%s", path, text)
	}
	if !strings.Contains(page, "("+path+")") || strings.Contains(page, "explain=internals") {
		t.Errorf("%s is not plain text:\n%s", path, page)
	}
}

func TestEveryFootnoteCanBeFollowed_extended(t *testing.T) {
	footnote, targets := regexp.MustCompile(`(?m)^\[\d+\] diarchy explain (.*)$`), map[string]string{}
	for _, page := range Pages() {
		for _, m := range footnote.FindAllStringSubmatch(Lookup(page).Text(80), -1) {
			targets[m[1]] = page
		}
	}
	if len(targets) < 100 {
		t.Errorf("only %d footnotes", len(targets))
	}
	for target, page := range targets {
		if Lookup(target) == nil {
			t.Errorf("%s links to %s, which is not found", page, target)
		}
	}
}

func TestLookup(t *testing.T) {
	for name, want := range map[string]string{
		"no-room":                    "# The problem `no-room`, # A node is low on memory or disk",
		"no_room":                    "# The error `no_room`, # A node is low on memory or disk",
		"No Room":                    "# The problem `no-room`, # The error `no_room`, # A node is low on memory or disk",
		"stopped":                    "# The problem `stopped`, # A disk is failing, # The error `stopped`",
		"[gone]":                     "# The problem `gone`, ## Reuse the name",
		"DiarchyNodeDown":            "# The alert `DiarchyNodeDown`, # A node is down",
		"node-down":                  "# A node is down",
		"runbooks":                   "# Runbooks",
		"docs/runbooks/quota.md#fix": "## Fix",
		"runbooks/quota#missing":     "",
		"../README":                  "",
		"#":                          "",
		"":                           "",
	} {
		var titles []string
		for _, e := range Lookup(name) {
			title, _, _ := strings.Cut(e.markdown, "\n")
			titles = append(titles, title)
		}
		if got := strings.Join(titles, ", "); got != want {
			t.Errorf("%q: got %q, want %q", name, got, want)
		}
	}
}

func TestSectionEndsAtTheNextHeadingOfItsLevel(t *testing.T) {
	const want = "## A `b`\n```\n# a comment\n```\n### C\ntext\n"
	got := excerpt{"x/y", "# Title\n" + want + "## D\n"}.section("a-b").markdown
	if got != want+"\n\nThis is a section of [x/y](y.md).\n" {
		t.Errorf("got %q", got)
	}
}

func TestText(t *testing.T) {
	quotes := strings.NewReplacer("'", "`")
	const markdown = `# Title
<!-- hidden -->

3. **Stop**, and then
   run 'diarchy group list'. See [this](#fix) and [that](../../deploy).

       a command that is longer than one line

| A | B |
|---|---|
| one | [two](quota.md#fix) |

| Cause | Alert | Action |
|---|---|---|
| The disk is full | | Enlarge it |
`
	const want = `Title
=====

3. *Stop*, and then run
   'diarchy group list'. See
   this [1] and that [2].

       a command that is longer than one line

A     B
-------------
one   two [1]

- Cause: The disk is full
  Action: Enlarge it

[1] diarchy explain runbooks/quota#fix
[2] deploy
`
	if got := (Article{{"runbooks/quota", quotes.Replace(markdown)}}).Text(30); got != quotes.Replace(want) {
		t.Errorf("got:\n%s", got)
	}
}

func TestHTMLLinksOnlyToTheWebUI(t *testing.T) {
	page := string(HTML("quorum-at-risk") + HTML("operating/live-page") + HTML("operating/monitoring"))
	if !strings.Contains(page, `<a href="./?explain=operating%2Fhealth%23replica-conditions">`) || !strings.Contains(page, "<table>") ||
		strings.Count(page, "<a ") != strings.Count(page, `<a href="./?explain=`) || strings.Contains(page, "<img") {
		t.Error(page)
	}
}
