package faults

import (
	"context"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
)

const imageExamined = "the image of a disk is examined"

// examineImages disturbs nobody. A run has few starts, and only a start shows what a log's files
// really say. So whenever a replica has shortened its log, this step asks
// 'group recover --dry-run' about the disk that a power cut would leave. It also judges the
// replicas' status.
func examineImages(ctx context.Context, w *world.World, r *rand.Rand) {
	ctx, cancel := context.WithTimeout(ctx, plan.Length+5*time.Second)
	defer cancel()
	examined := map[[2]string]engine.Position{}
	for world.Sleep(ctx, time.Second) {
		for _, c := range w.Computers {
			for _, g := range w.Plan.Setup.Groups {
				s, runs := c.Replica(g.Name)
				c.Judge(s.Warning + "\n" + s.Err + " group=" + g.Name)
				// A new replica warns until it is current, because it cannot know whether it has lost a log.
				// In a later era even a whole log begins late, and a replica without a snapshot has just joined.
				if key := [2]string{c.Name, g.Name}; runs && s.First > max(1, examined[key]) && s.Snapshot != 0 && c.Disk.Intact() && s.Warning == "" {
					examined[key] = s.First
					examineImage(ctx, w, r, c, g.Name, s.Node)
				}
			}
		}
	}
}

func examineImage(ctx context.Context, w *world.World, r *rand.Rand, c *world.Computer, group string, node engine.NodeID) {
	var report strings.Builder
	err := framework.RecoverGroup(ctx, framework.RecoverConfig{
		DataDir: world.DataDir, FS: c.Disk.Image(r), Group: group, Peers: []engine.NodeID{node}, DryRun: true, Engines: w.Drivers, Out: &report,
	})
	if err != nil {
		c.Judge(err.Error())
		return
	}
	w.Count(imageExamined)
	c.JudgeRecovery(group, report.String())
}
