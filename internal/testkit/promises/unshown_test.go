package promises

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

// unshown has every public package, with the number of its top-level names that the user docs, the generated projects
// and the examples do not show. The numbers may fall but not rise. Generated messages do not count.
var unshown = map[string]int{
	"client":                       31,
	"client/clientotel":            0,
	"client/clientpb":              0,
	"clustersim":                   1,
	"clustertest":                  0,
	"cmd/cli":                      0,
	"compare":                      95,
	"compare/command":              4,
	"diarchy":                      12,
	"discovery":                    47,
	"docs":                         1,
	"embedded/backups":             1,
	"embedded/clientport":          0,
	"framework":                    14,
	"framework/engine":             119,
	"framework/enginekit":          5,
	"framework/enginekit/explorer": 0,
	"framework/enginekit/protocol": 0,
	"framework/enginekit/runner":   0,
	"framework/enginetest":         4,
	"framework/nodetest":           0,
	"framework/programs":           26,
	"framework/service":            245,
	"fsm":                          43,
	"fsm/fsmtest":                  8,
	"fsm/kv":                       60,
	"fsm/sqlite":                   0,
	"fsm/typed":                    0,
	"plugins":                      11,
	"plugins/fsmpb":                0,
	"plugins/plugintest":           0,
	"plugins/sdk":                  0,
	"plugins/verify":               29,
	"raftengine":                   2,
	"raftengine/raftfsm":           2,
	"raftengine/raftimport":        1,
	"sdks/python":                  8,
	"sdks/typescript":              6,
	"server":                       3,
	"storage":                      16,
	"storage/journal":              35,
	"storage/memfs":                9,
	"storage/sharedlog":            6,
	"vsrengine":                    2,
	"vsrengine/vsr":                179,
}

func countUnshown(all, shown []string) map[string]int {
	isCounted := map[string]bool{}
	for _, line := range shown {
		name, _ := subjectsOf(line)
		isCounted[name] = true
	}
	counts := map[string]int{}
	for _, line := range all {
		dir, _, _ := strings.Cut(line, ": ")
		name, _ := subjectsOf(line)
		counts[dir] += 0
		if !isCounted[name] && !strings.HasSuffix(dir, "pb") {
			counts[dir]++
		}
		isCounted[name] = true
	}
	return counts
}

func checkUnshown(t *testing.T, counts map[string]int) {
	t.Helper()
	for _, dir := range slices.Sorted(maps.Keys(counts)) {
		allowed, isListed := unshown[dir]
		switch n := counts[dir]; {
		case !isListed:
			t.Errorf("%s is a new public package, with %d names that no docs show: move it below an internal, or list it in unshown_test.go", dir, n)
		case n > allowed:
			t.Errorf("%s has %d names that no docs show, and had %d: unexport the new ones, move them below an internal, or document them", dir, n, allowed)
		case n < allowed:
			t.Errorf("%s has shrunk to %d names that no docs show: update unshown_test.go", dir, n)
		}
	}
	for dir := range unshown {
		if _, ok := counts[dir]; !ok {
			t.Errorf("%s exports nothing: remove it from unshown_test.go", dir)
		}
	}
}
