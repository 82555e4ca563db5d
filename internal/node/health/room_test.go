package health_test

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
)

func TestBlocking(t *testing.T) {
	m := engine.Membership{Members: []engine.Member{
		{ID: "a", Suffrage: engine.Voter}, {ID: "b", Suffrage: engine.Voter}, {ID: "c", Suffrage: engine.Voter}, {ID: "l", Suffrage: engine.Learner},
	}}
	for _, c := range []struct {
		memory, disk, silent string // one letter for each node; x is no member
		stays                string // the nodes that cannot stand aside
		blocks               bool
	}{
		{}, {silent: "bc"},
		{memory: "c"}, {memory: "clx"}, {memory: "c", disk: "c"}, {memory: "bc", blocks: true}, {memory: "c", disk: "b", blocks: true},
		{memory: "c", silent: "b", blocks: true}, {memory: "c", stays: "c", blocks: true}, {memory: "l", stays: "l", blocks: true},
		{memory: "x", stays: "x"}, {memory: "c", stays: "c", silent: "c"}, {disk: "c", stays: "c"},
		{disk: "a"}, {disk: "alx"}, {disk: "ab", blocks: true}, {disk: "a", silent: "b", blocks: true}, {disk: "a", silent: "a"},
	} {
		var shortages []service.Shortage
		for resource, nodes := range map[service.Resource]string{service.Memory: c.memory, service.Disk: c.disk} {
			for _, node := range nodes {
				shortages = append(shortages, service.Shortage{Node: engine.NodeID(node), Room: service.Room{Resource: resource}, StandsAside: !strings.ContainsRune(c.stays, node)})
			}
		}
		got := health.Blocking(shortages, m, func(id engine.NodeID) bool { return !strings.Contains(c.silent, string(id)) })
		if (got != nil) != c.blocks {
			t.Errorf("%+v: got %+v", c, got)
		}
	}
}

func TestDiskReserve(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for name, c := range map[string]struct {
		size  int64
		files []health.Files
		want  int64
	}{
		"a small node on a huge disk":   {1000 * gib, []health.Files{{Log: mib}}, 34 * mib},
		"a long log":                    {1000 * gib, []health.Files{{Log: 10 * gib}}, 256 * mib},
		"a small disk":                  {100 * mib, []health.Files{{Log: 50 * mib}}, 25 * mib},
		"one snapshot needs two more":   {100 * gib, []health.Files{{Snapshots: gib, LargestSnapshot: gib}}, 2*gib + 32*mib},
		"the third is half written":     {100 * gib, []health.Files{{Snapshots: 5 * gib, LargestSnapshot: 2 * gib}}, gib + 32*mib},
		"only the largest group counts": {100 * gib, []health.Files{{Snapshots: 4 * gib, LargestSnapshot: 2 * gib}, {Snapshots: 2 * gib, LargestSnapshot: gib}}, 2*gib + 32*mib},
	} {
		if got := health.DiskReserve(c.size, c.files); got != c.want {
			t.Errorf("%s: %d MiB, want %d", name, got/mib, c.want/mib)
		}
	}
}

func TestStateLoadsWithoutRoomForItsSnapshot(t *testing.T) {
	for free, want := range map[int64]bool{50: false, 49: true} {
		if r := (service.Room{Size: 1000, Free: free, Reserve: 700, ForSnapshots: 600}); health.NearlyOut(r) != want {
			t.Errorf("%+v: nearly out is not %v", r, want)
		}
	}
}
