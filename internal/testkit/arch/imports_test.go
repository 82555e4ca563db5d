package arch

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// rule is one row of the table in docs/architecture.md.
type rule struct {
	pkg       string
	forbidden []string // patterns, see forbids
}

// rules reads the table of docs/architecture.md. A row has three cells. The first has
// package names in backticks, the third the forbidden imports in backticks.
func rules(t *testing.T) []rule {
	t.Helper()
	b, err := os.ReadFile("../../../docs/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	var out []rule
	for line := range strings.Lines(string(b)) {
		cells := strings.Split(strings.Trim(strings.TrimSpace(line), "|"), "|")
		if len(cells) != 3 || !strings.Contains(cells[0], "`") {
			continue
		}
		for _, name := range inBackticks(cells[0]) {
			out = append(out, rule{name, inBackticks(cells[2])})
		}
	}
	if len(out) < 15 {
		t.Fatalf("only %d rows read from the table", len(out))
	}
	return out
}

// inBackticks returns the parts of s that are in backticks.
func inBackticks(s string) []string {
	var out []string
	for i, part := range strings.Split(s, "`") {
		if i%2 == 1 {
			out = append(out, part)
		}
	}
	return out
}

// forbids reports whether a pattern forbids an import. "all but std" forbids everything except
// the standard library. "here" forbids every package of this module. "here but fsm server"
// forbids every package of this module except fsm and server. A pattern that ends in / forbids
// all packages whose path begins with it.
func forbids(pattern, path string) bool {
	dir, ours := own(path)
	if rest, ok := strings.CutPrefix(pattern, "here but "); ok {
		return ours && !slices.Contains(strings.Fields(rest), dir)
	}
	switch {
	case pattern == "all but std":
		return strings.Contains(strings.SplitN(path, "/", 2)[0], ".")
	case strings.HasPrefix(pattern, "outer"):
		outer := []string{"raftengine/", "vsrengine/", "plugins/", "discovery", "server", "client/"}
		return slices.ContainsFunc(outer, func(p string) bool { return pattern != "outer but "+p && forbids(p, path) })
	case pattern == "here":
		return ours
	case strings.HasSuffix(pattern, "/"):
		return ours && strings.HasPrefix(dir+"/", pattern) || strings.HasPrefix(path, pattern)
	}
	return ours && dir == pattern || path == pattern
}

// reach returns all direct and indirect imports of a package. Each has the chain of imports
// that leads to it. The chains go only through packages of this module.
func reach(all map[string]*pkg, from string) map[string][]string {
	way := map[string][]string{}
	var visit func(dir string, by []string)
	visit = func(dir string, by []string) {
		p := all[dir]
		if p == nil {
			return
		}
		for path := range p.imports {
			if _, seen := way[path]; seen {
				continue
			}
			way[path] = append(slices.Clone(by), path)
			if d, ours := own(path); ours {
				visit(d, way[path])
			}
		}
	}
	visit(from, nil)
	return way
}

func TestImportsFollowTheTable(t *testing.T) {
	all, _ := tree(t)
	for _, r := range rules(t) {
		if all[r.pkg] == nil {
			t.Errorf("docs/architecture.md lists %s, which does not exist", r.pkg)
			continue
		}
		for path, way := range reach(all, r.pkg) {
			for _, m := range r.forbidden {
				// A package that "here but" allows may bring what its own row allows.
				if forbids(m, path) && (len(way) == 1 || !strings.HasPrefix(m, "here but ")) {
					t.Errorf("%s must not import %s (%s): %s", r.pkg, path, m, strings.Join(way, " -> "))
				}
			}
		}
	}
}

func TestEveryPackageIsInTheTable(t *testing.T) {
	all, _ := tree(t)
	named := map[string]bool{}
	for _, r := range rules(t) {
		named[r.pkg] = true
	}
	for dir := range all {
		inside := strings.Contains("/"+dir+"/", "/internal/") && !strings.HasPrefix(dir, "internal/")
		if !named[dir] && !inside && !strings.HasPrefix(dir, "examples/") {
			t.Errorf("package %s has no row in docs/architecture.md", dir)
		}
	}
}

func TestExamplesUseOnlyPublicPackages(t *testing.T) {
	all, _ := tree(t)
	for dir, p := range all {
		if !strings.HasPrefix(dir, "examples/") {
			continue
		}
		for path := range p.imports {
			if forbids("internal/", path) {
				t.Errorf("%s imports %s", dir, path)
			}
		}
	}
}

func TestForbids(t *testing.T) {
	for _, c := range []struct {
		pattern, path string
		want          bool
	}{
		{"all but std", "context", false},
		{"all but std", "github.com/x/y", true},
		{"here", module + "/fsm", true},
		{"here", "github.com/hashicorp/raft", false},
		{"here but fsm", module + "/fsm", false},
		{"here but fsm", module + "/framework", true},
		{"outer", module + "/vsrengine/vsr", true},
		{"outer", module + "/framework", false},
		{"outer but discovery", module + "/discovery", false},
		{"outer but discovery", module + "/server", true},
		{"plugins/", module + "/plugins/sdk", true},
		{"plugins", module + "/plugins/sdk", false},
		{"github.com/hashicorp/raft", "github.com/hashicorp/raft", true},
		{"github.com/hashicorp/raft", "github.com/hashicorp/raft-wal", false},
	} {
		if got := forbids(c.pattern, c.path); got != c.want {
			t.Errorf("forbids(%q, %q) = %v", c.pattern, c.path, got)
		}
	}
}

// The rooms of internal/ say who uses a package. No program links what is for tests, and no node
// what is for the laboratory.
func TestRoomsOfInternal(t *testing.T) {
	all, _ := tree(t)
	for from, rooms := range map[string][]string{
		"cmd/diarchy":        {"internal/testkit/"},
		"internal/app/agent": {"internal/testkit/", "internal/lab/"},
		".":                  {"internal/testkit/", "internal/lab/"},
	} {
		for path, way := range reach(all, from) {
			if slices.ContainsFunc(rooms, func(room string) bool { return forbids(room, path) }) {
				t.Errorf("%s must not import %s: %s", from, path, strings.Join(way, " -> "))
			}
		}
	}
}
