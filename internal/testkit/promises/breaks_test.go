package promises

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func unchanged(line string) string { return line }

// changelogOf joins lines, in which ' stands for a backquote.
func changelogOf(lines ...string) string {
	return strings.ReplaceAll("# Changelog\n\n"+strings.Join(lines, "\n\n")+"\n", "'", "`")
}

func accepted(list, line string, named breaks) bool {
	_, broken := compare(list, []string{line}, nil, unchanged, named)
	return len(broken) == 0
}

func TestOnlyANamedBreakIsAccepted(t *testing.T) {
	for _, c := range []struct{ list, line, name, other string }{
		{"api", "client: func New(client.Config) (*client.Client, error)", "client.New", "client.Config"},
		{"api", "client: func Consume[T any](T)", "client.Consume", "client.Consum"},
		{"api", "client: method (*Group) Propose([]byte) error", "client.Group.Propose", "client.Propose"},
		{"api", "client: method (Group) Name() string", "client.Group", "client.Group.Propose"},
		{"api", "framework/service: field Usage.Keys int", "framework/service.Usage.Keys", "framework/service.Usage.Key"},
		{"api", "framework/plan: type Step struct", "framework/plan", "framework"},
		{"commands", "diarchy kv get --token-file VALUE", "diarchy kv get --token-file", "diarchy kv get --token"},
		{"commands", "diarchy kv put, arguments: 1", "diarchy kv put", "diarchy kv get"},
		{"routes", "GET /v1/groups/{group}/events ?topic", "GET /v1/groups/{group}/events", "GET /v1/groups"},
		{"settings", "log.format string", "log.format", "format"},
		{"metrics", "diarchy_disk_hangs is a gauge", "diarchy_disk_hangs", "diarchy_disk"},
		{"messages", "diarchy.v1.Consumer.topic = 2 optional string", "diarchy.v1.Consumer.topic", "diarchy.v1.Consume"},
		{"python", "diarchy.plugin.Calls.wait is called without await", "diarchy.plugin.Calls.wait", "diarchy.Calls"},
		{"typescript", "diarchy: KV.append(3).idempotencyKey may be left out", "diarchy: KV.append", "diarchy.KV.append"},
		{"typescript", "diarchy/plugin/sql: SqlMachine.onCommand", "diarchy/plugin/sql", "diarchy/plugin"},
	} {
		if !accepted(c.list, c.line, breaks{c.other, c.name}) {
			t.Errorf("%q is refused although %q is named", c.line, c.name)
		}
		if accepted(c.list, c.line, breaks{c.other}) || accepted(c.list, c.line, nil) {
			t.Errorf("%q is accepted although at most %q is named", c.line, c.other)
		}
	}
}

func TestBreaksAreUpgradeStepsOfTheReleaseInDevelopment(t *testing.T) {
	released := []string{"## 0.1.0 (2027-02-01)", "### Before you upgrade", "- Removed 'earlier': use another."}
	got := namedBreaks(changelogOf(append([]string{
		"## 0.2.0 (in development)",
		"### Highlights", "- Removed 'highlight': use another.",
		"### Before you upgrade",
		"- Removed 'a': use 'replacement'.",
		"- Changed 'b', 'c: d' and 'e --f': pass a context.",
		"- Removed 'without a step'.",
		"- Removed 'with an empty step': ",
		"- Run 'mentioned' first.",
		"### Changed", "- Changed 'elsewhere': use another.",
	}, released...)...))
	if want := (breaks{"a", "b", "c: d", "e --f"}); !slices.Equal(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
	if got := namedBreaks(changelogOf(append([]string{"## 0.2.0 (in development)"}, released...)...)); got != nil {
		t.Errorf("a release without upgrade steps has the breaks %q", got)
	}
}

func TestNoBreakReachesDeployedBuilds(t *testing.T) {
	const line = "diarchy.plugin.v1.QueryRequest.data = 1 optional bytes"
	if !strings.Contains(readList(t, "messages.txt"), line) {
		t.Fatalf("%q is not released", line)
	}
	if accepted("messages", line, breaks{"diarchy.plugin.v1.QueryRequest.data"}) {
		t.Error("a break of the plugin protocol is accepted")
	}
}

func TestRecordingDropsOnlyWhatIsNamedAndGone(t *testing.T) {
	released := []string{"changed int", "named.gone int", "named.stays int", "unnamed int"}
	today := []string{"new int", "named.stays int", "changed size"}
	next, broken := compare("settings", released, today, unchanged, breaks{"changed", "named"})
	if want := []string{"changed size", "named.stays int", "new int", "unnamed int"}; !slices.Equal(next, want) {
		t.Errorf("the next list is %q; want %q", next, want)
	}
	if want := []string{"unnamed int"}; !slices.Equal(broken, want) {
		t.Errorf("%q are refused; want %q", broken, want)
	}
}

func readList(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir(t), name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
