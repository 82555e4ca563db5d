package operator

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/node/replica"
)

const (
	// RestartIsShort and HistoryIsLong are the checks of Age.
	RestartIsShort = "a restart repeats little work"
	HistoryIsLong  = "early snapshots leave the history"
	// AgeKind is the step that Age looks for, and AgeTried counts its runs.
	AgeKind  = "slow commands for a minute"
	AgeTried = "a group with slow commands restarts"

	slowCommand  = 250 * time.Millisecond
	slowCommands = 240
	// restartWithin is the promised 20 s, and the time for a supervisor to start the nodes.
	restartWithin = 30 * time.Second
)

// AgeKinds returns the step of that kind.
func AgeKinds() []world.Kind {
	return []world.Kind{task(AgeKind, 4, 1, 0, 0, func(context.Context, *rand.Rand) {})}
}

// Age takes the plan's step of that kind when the clients have gone, if snapshots have their default interval. A group
// executes slow commands, and then all its nodes lose their power.
func (o *Operator) Age() {
	i := o.stepOf(AgeKind)
	if i < 0 || o.w.Plan.Setup.Snapshots.Entries != 0 {
		return
	}
	r := o.w.Plan.Steps[i].Rand()
	cl := o.client(r)
	defer cl.Close()
	all := slices.DeleteFunc(soundGroups(context.Background(), cl), func(s *pb.GroupStatusResponse) bool {
		return leaderOf(s) == nil || !slices.Contains(o.w.Ledger.Groups(), nameOf(s)) || s.GetInfo().GetSpec().GetDurability() == "memory"
	})
	if len(all) == 0 {
		return
	}
	s := plan.OneOf(r, all...)
	o.workAndRestart(cl, s, slowCommands+r.IntN(slowCommands/6))
	o.Mend()
	if engine := s.GetInfo().GetSpec().GetEngine(); engine == "raft" || engine == "vsr" { // others need not ask engine.Config.Retain
		o.checkHistory(cl, nameOf(s))
	}
	o.w.Count(AgeTried)
}

func (o *Operator) workAndRestart(cl *client.Client, s *pb.GroupStatusResponse, commands int) {
	defer o.w.Steps.Begin()()
	o.w.Say("fault", "the commands of %s take %v", nameOf(s), slowCommand)
	o.w.Ledger.AddCost(nameOf(s), slowCommand)
	defer o.w.Ledger.AddCost(nameOf(s), -slowCommand)
	for i := range commands + 1 {
		if i == commands {
			for _, member := range s.GetReplicas() {
				o.w.Computer(member.GetName()).PowerCut()
			}
		}
		if err := write(context.Background(), cl, s.GetInfo(), restartWithin); err != nil {
			o.w.Fail(RestartIsShort, "after %d of %d slow commands, %s has taken no write for %v: %v", i, commands, nameOf(s), restartWithin, err)
			return
		}
	}
}

func (o *Operator) checkHistory(cl *client.Client, group string) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var file bytes.Buffer
	if _, err := cl.Group(group).Export(ctx, &file); err != nil {
		o.w.Fail(HistoryIsLong, "%s gives no export: %v", group, err)
		return
	}
	x, err := replica.OpenExport(ctx, bytes.NewReader(file.Bytes()))
	if err != nil {
		o.w.Fail(ReplayIsExact, "the export of %s: %v", group, err)
	} else if has := x.Number - x.Export.AfterNumber; has < slowCommands*3/4 {
		o.w.Fail(HistoryIsLong, "the export of %s has %d commands", group, has)
	}
}
