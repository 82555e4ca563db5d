package clustersim

import (
	"testing"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/planted"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

func TestChecksOfDisksAndDisasters_long(t *testing.T) {
	const soon = 2 * time.Second
	for _, c := range []struct {
		check, fault string
		at           time.Duration
		task         string
	}{
		{world.CalledDamaged, "unannounced rot", soon, ""},
		{world.StopsForCause, "odd digests", plan.BeforeStart, ""},
		{operator.BackupIsWhole, "forgotten restore", soon, "backup of a group"},
		{operator.RestoreIsExact, "empty snapshots", plan.BeforeStart, "lost cluster"},
		{operator.ClusterReturns, "unreadable snapshots", plan.BeforeStart, "lost cluster"},
		{operator.RecoverWorks, "recovery that fails", plan.BeforeStart, "lost quorum"},
		{operator.RecoverKeeps, "recovery that overstates", plan.BeforeStart, "lost quorum"},
	} {
		t.Run(c.fault, func(t *testing.T) {
			p := smallPlan("raft", plan.Step{Kind: c.fault, At: c.at})
			if c.task != "" {
				p.Steps = append(p.Steps, plan.Step{Kind: c.task, At: soon + time.Millisecond, For: 3 * time.Second})
			}
			expect(t, c.check, p, planted.Disks()...)
		})
	}
}

func TestCheckOfReplays_long(t *testing.T) {
	export := plan.Step{Kind: "export and replay", At: 2 * time.Second, For: 3 * time.Second}
	expect(t, operator.ReplayIsExact, smallPlan("vsr", plan.Step{Kind: "old entries get lost", At: plan.BeforeStart}, export), planted.Disks()...)
}

func TestChecksOfShortages_long(t *testing.T) {
	for _, c := range []struct{ check, fault, task string }{
		{operator.ShortageRefuses, "everything frees room", "outgrown nodes"},
		{operator.ShortageDeletes, "nothing frees room", "outgrown nodes"},
		{operator.ShortageIsLocal, "others run short too", "shortage of memory"},
		{operator.ShortageSpares, "memory is not measured", "shortage of memory"},
	} {
		t.Run(c.fault, func(t *testing.T) {
			p := smallPlan("vsr", plan.Step{Kind: c.fault, At: plan.BeforeStart}, atSecond(3, c.task))
			p.Length = ample
			expect(t, c.check, p, planted.Disks()...)
		})
	}
	t.Run("unannounced shortage", func(t *testing.T) {
		p := smallPlan("vsr", atSecond(1, "unannounced shortage")) // a node that is short from its start gets no replica
		p.Length = ample
		expect(t, "an error is true", p, planted.Disks()...)
	})
}

func TestChecksOfAnOutgrownDisk_long(t *testing.T) {
	for _, c := range []struct {
		check, fault string
		nodes        int
	}{
		{operator.DiskIsSpared, "logs grow without asking", 3},
		{operator.DiskComesBack, "logs seem to keep everything", 3},
		{operator.DiskIsFreed, "moved replicas stay", 4},
	} {
		t.Run(c.fault, func(t *testing.T) {
			p := smallPlan("vsr", plan.Step{Kind: c.fault, At: plan.BeforeStart}, atSecond(1, "outgrown disk"))
			p.Setup.Nodes = c.nodes
			expect(t, c.check, p, planted.Disks()...)
		})
	}
}
