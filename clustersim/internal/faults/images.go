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
// really say. So whenever a replica of one group has shortened its log, this step asks
// 'group recover --dry-run' about the disk that a power cut would leave. It also judges the
// replicas' status.
func examineImages(ctx context.Context, w *world.World, r *rand.Rand) {
	ctx, cancel := context.WithTimeout(ctx, plan.Length+5*time.Second)
	defer cancel()
	group, examined := plan.OneOf(r, w.Plan.Setup.Groups...).Name, map[*world.Computer]engine.Position{}
	for world.Sleep(ctx, 500*time.Millisecond) {
		for _, c := range w.Computers {
			s, ok := c.Replica(group)
			if c.Judge(s.Warning + "\n" + s.Err); !ok || s.First <= max(1, examined[c]) || !c.Disk.Intact() || s.Warning != "" {
				continue // a new replica warns until it is current, because it cannot know whether it has lost a log
			}
			examined[c] = s.First
			var report strings.Builder
			err := framework.RecoverGroup(ctx, framework.RecoverConfig{
				DataDir: world.DataDir, FS: c.Disk.Image(r), Group: group, Peers: []engine.NodeID{s.Node}, DryRun: true, Engines: w.Drivers, Out: &report,
			})
			if err != nil {
				c.Judge(err.Error())
				continue
			}
			w.Count(imageExamined)
			c.JudgeRecovery(group, report.String())
		}
	}
}
