//go:build unix

package cli

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/lab/dev"
)

// TestSchemaChange_long upgrades a cluster to the versions of docs/developing/schema-change.md, and must see each line of output
// that docs/developing/upgrades.md has for a cluster.
func TestSchemaChange_long(t *testing.T) {
	t.Parallel()
	page, seen, blocks := manualPage(t, "developing/schema-change")+manualPage(t, "developing/upgrades"), "", ""
	r := newReader(t, "go")
	r.newProject("orders")
	build := func(version string, diffs ...[]string) string {
		for _, d := range diffs {
			r.change("machine/machine.go", d[1])
		}
		path := filepath.Join(r.dir, "orders-"+version)
		r.run("go build -o "+path, "")
		sum, err := filehash.SHA256(path)
		if err != nil {
			t.Fatal(err)
		}
		blocks += dev.PluginBlock("orders@"+version, path, sum, nil)
		return path
	}
	expect := func(code int, want, line string) string {
		t.Helper()
		out, got := diarchy(t, strings.Fields(line)...)
		found := regexp.MustCompile(want).FindStringSubmatch(out)
		if seen += out; got != code || found == nil {
			t.Fatalf("%s: exit %d, expected %d and %s:\n%s", line, got, code, want, out)
		}
		return found[len(found)-1]
	}
	diffs := regexp.MustCompile("(?s)```diff machine/machine.go\n(.*?)```").FindAllStringSubmatch(page, -1)
	old, wrong, right := build("1"), build("wrong", diffs[0]), build("2", diffs[1])

	verify := "plugin verify --check upgrade --check upgrade-answers --n 2000 --save " + r.dir + " --from " + old + " "
	replay := expect(1, `To reproduce it: diarchy (.*--script.*)`, verify+wrong)
	expect(1, "after step 2, the new version loses", replay)
	expect(0, "Passed", replay+" --drop-field count")
	expect(0, "warning upgrade-answers", verify+right)
	expect(1, "warning upgrade-answers", verify+right+" --fail-on-warnings")

	for _, engine := range engineNames() {
		cl := agentsOf(t, blocks+strings.Replace(ordersGroup(engine), "builtin:kv", "plugin:orders@1", 1))
		at := " --addr " + cl.Nodes[0].ClientAddr()
		upgrade := "group upgrade orders" + at + " --plugin orders@"
		expect(0, `"count":3`, `propose orders {"add":{"item":"apples","count":3}}`+at)
		expect(1, "FAULT: .* items.apples.count", upgrade+"wrong --dry-run")
		expect(1, "apples.count.*nothing was changed", upgrade+"wrong")
		expect(0, "1 of 1", upgrade+"2 --dry-run")
		kept := expect(0, `kept in \w+:(.*)`, upgrade+"2")
		expect(0, `"amount":2`, `propose orders {"take":{"item":"apples","count":1}}`+at)
		expect(0, "version 1", upgrade+"1 --drop-field * --allow-downgrade")
		expect(0, "", "group snapshot restore orders "+kept+" --confirm orders"+at)
		expect(0, `"count":3`, `query orders {"stock":{"item":"apples"}}`+at)
	}
	for _, block := range regexp.MustCompile("(?s)```console cluster\n(.*?)```").FindAllStringSubmatch(page, -1) {
		for line := range strings.Lines(block[1]) {
			if line[0] != '$' && !regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*")).MatchString(seen) {
				t.Errorf("the page has %q, which is not in:\n%s", line, seen)
			}
		}
	}
}
