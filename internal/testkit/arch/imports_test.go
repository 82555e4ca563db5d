package arch

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// rule is one line of imports.txt, for one package.
type rule struct {
	pkg       string
	forbidden []string // patterns, see forbids
}

// rules reads imports.txt. A line for a folder gives a rule for each package in it.
func rules(t *testing.T) []rule {
	t.Helper()
	b, err := os.ReadFile("imports.txt")
	if err != nil {
		t.Fatal(err)
	}
	all, _ := tree(t)
	var out []rule
	for line := range strings.Lines(string(b)) {
		name, patterns, _ := strings.Cut(line, " ")
		if patterns == "" || name == "#" {
			continue
		}
		forbidden, before := strings.Split(strings.TrimSpace(patterns), "; "), len(out)
		folder, many := strings.CutSuffix(name, "...")
		for dir := range all {
			if dir == name || many && strings.HasPrefix(dir, folder) {
				out = append(out, rule{dir, forbidden})
			}
		}
		if len(out) == before {
			t.Errorf("imports.txt has a line for %s, which does not exist", name)
		}
	}
	return out
}

// forbids reports whether a pattern forbids an import. imports.txt explains the patterns.
func forbids(pattern, path string) bool {
	dir, ours := own(path)
	if rest, ok := strings.CutPrefix(pattern, "here but "); ok {
		return ours && !slices.ContainsFunc(strings.Fields(rest), func(p string) bool { return forbids(p, path) })
	}
	switch {
	case pattern == "all but std":
		return !ours && strings.Contains(strings.SplitN(path, "/", 2)[0], ".")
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

// reach returns all direct and indirect imports of a package. Each has the shortest chain of imports
// that leads to it. The chains go only through packages of this module.
func reach(all map[string]*pkg, from string) map[string][]string {
	way := map[string][]string{}
	type step struct {
		dir string
		by  []string
	}
	for queue := []step{{dir: from}}; len(queue) > 0; queue = queue[1:] {
		at := queue[0]
		if all[at.dir] == nil {
			continue
		}
		for path := range all[at.dir].imports {
			if _, seen := way[path]; seen {
				continue
			}
			way[path] = append(slices.Clone(at.by), path)
			if d, ours := own(path); ours {
				queue = append(queue, step{d, way[path]})
			}
		}
	}
	return way
}

func TestImportsFollowTheRules(t *testing.T) {
	all, _ := tree(t)
	for _, r := range rules(t) {
		for path, way := range reach(all, r.pkg) {
			for _, m := range r.forbidden {
				// A package that "here but" allows may bring what its own line allows.
				if forbids(m, path) && (len(way) == 1 || !strings.HasPrefix(m, "here but ")) {
					t.Errorf("%s must not import %s (%s): %s", r.pkg, path, m, strings.Join(way, " -> "))
				}
			}
		}
	}
}

func TestEveryPackageHasARule(t *testing.T) {
	all, _ := tree(t)
	named := map[string]bool{}
	for _, r := range rules(t) {
		named[r.pkg] = true
	}
	for dir := range all {
		inside := strings.Contains("/"+dir+"/", "/internal/") && !strings.HasPrefix(dir, "internal/")
		if !named[dir] && !inside && !strings.HasPrefix(dir, "examples/") {
			t.Errorf("package %s has no line in imports.txt", dir)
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
		{"all but std", module + "/fsm", false},
		{"here", module + "/fsm", true},
		{"here", "github.com/hashicorp/raft", false},
		{"here but fsm", module + "/fsm", false},
		{"here but fsm", module + "/framework", true},
		{"here but fsm/", module + "/fsm/kv", false},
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

// The floors of internal/ say who uses a package. No program links what is for tests, no node what
// is for the laboratory, and nothing that a node is made of imports what assembles one.
func TestFloorsOfInternal(t *testing.T) {
	all, _ := tree(t)
	above := map[string][]string{
		"cmd/cli":            {"internal/testkit/"},
		"internal/app/agent": {"internal/testkit/", "internal/lab/"},
		".":                  {"internal/testkit/", "internal/lab/"},
	}
	for _, part := range []string{"framework", "raftengine", "vsrengine", "discovery", "server", "plugins", "client"} {
		above[part] = []string{"internal/app/"}
	}
	for from, floors := range above {
		for path, way := range reach(all, from) {
			if slices.ContainsFunc(floors, func(floor string) bool { return forbids(floor, path) }) {
				t.Errorf("%s must not import %s: %s", from, path, strings.Join(way, " -> "))
			}
		}
	}
}
