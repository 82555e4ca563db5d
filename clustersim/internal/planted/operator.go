package planted

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm"
)

// Operator returns the faults that make the cluster's advice wrong, or keep it from coming back.
func Operator() []world.Kind {
	return []world.Kind{
		{Kind: plan.Kind{Name: "last disk hangs for ever"}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			w.Computers[len(w.Computers)-1].Disk.Hang()
		}},
		{Kind: plan.Kind{Name: "disks hang after a stop"}, Do: func(ctx context.Context, w *world.World, _ *rand.Rand) {
			if stopped := awaitStop(ctx, w); stopped != nil {
				hangOthers(w, stopped)
			}
		}},
		{Kind: plan.Kind{Name: "all clocks are a year ahead"}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			for _, c := range w.Computers {
				c.Clock.Disturb(365*24*time.Hour, 0)
			}
		}},
		{Kind: plan.Kind{Name: "former members reach no survivor"}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			go cutOffSurvivors(w) // a disaster comes after all steps have ended
		}},
		{Kind: plan.Kind{Name: "last node dies, and the others ignore replace_after"}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			w.Plan.Setup.ReplaceAfter = time.Second // the nodes have started without it
			last := w.Computers[len(w.Computers)-1]
			last.Disable()
			last.PowerCut()
		}},
		{Kind: plan.Kind{Name: "nodes keep a copy of purged commands"}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			for _, group := range w.Ledger.Groups() {
				for _, c := range w.Computers {
					c.Disk.FS().Put(world.DataDir+"/copy-of-"+group, []byte(operator.Secret(group, 1)))
				}
			}
		}},
		{Kind: plan.Kind{Name: "stranger releases reservations"}, Do: releaseReservations},
		{Kind: plan.Kind{Name: "disks hang after a restart"}, Do: hangAfterRestart},
		{Kind: plan.Kind{Name: "stranger removes a voter"}, Do: stranger(func(ctx context.Context, g *client.Group) error {
			return g.ChangeMembership(ctx, pb.ChangeOp_CHANGE_OP_REMOVE, "n3", 0, false)
		})},
		applying("machines get another quota", func(_ *faultyMachine, b *fsm.Batch) {
			b.Entries = slices.Clone(b.Entries)
			for i := range b.Entries {
				b.Entries[i].Quota = 1 << 40
			}
		}, nil),
		applying("each node has its own seed", func(m *faultyMachine, b *fsm.Batch) { copy(b.Seed[:], m.node) }, nil),
		{Kind: plan.Kind{Name: "nodes allow a stranger's key"}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			w.Signers = operator.Stranger.Allowed("*")
		}},
		{Kind: plan.Kind{Name: "nodes keep a removed key"}, Do: func(_ context.Context, w *world.World, _ *rand.Rand) {
			w.Signers = append(w.Signers, world.Guest.Allowed("*")...)
		}},
		faultyMachine{hashed: true}.kind("versions have no order"),
		faultyMachine{lax: true}.kind("invariants are not checked"),
		{Kind: plan.Kind{Name: "stranger upgrades to the broken machine"}, Do: stranger(func(ctx context.Context, g *client.Group) error {
			_, err := g.Upgrade(ctx, ledger.BrokenMachine)
			return err
		})},
		{Kind: plan.Kind{Name: "stranger upgrades the machine"}, Do: stranger(func(ctx context.Context, g *client.Group) error {
			_, err := g.Upgrade(ctx, ledger.NewMachine)
			return err
		})},
	}
}

func cutOffSurvivors(w *world.World) {
	for !w.Counted(operator.FormerReturn) {
		select {
		case <-w.Failed():
			return
		case <-time.After(5 * time.Millisecond):
		}
	}
	hosts := map[bool][]string{}
	for _, c := range w.Computers {
		hosts[c.Enabled()] = append(hosts[c.Enabled()], c.Host)
	}
	w.Net.Partition(hosts[true], hosts[false])
}

// awaitStop returns the first computer whose agent does not run, or nil if ctx ends first.
func awaitStop(ctx context.Context, w *world.World) *world.Computer {
	for world.Sleep(ctx, time.Millisecond) {
		if i := slices.IndexFunc(w.Computers, func(c *world.Computer) bool { return c.Process() == nil }); i >= 0 {
			return w.Computers[i]
		}
	}
	return nil
}

func hangOthers(w *world.World, but *world.Computer) {
	for _, c := range w.Computers {
		if c != but {
			c.Disk.Hang()
		}
	}
}

func releaseReservations(ctx context.Context, w *world.World, _ *rand.Rand) {
	for world.Sleep(ctx, 20*time.Millisecond) {
		for _, c := range w.Computers {
			if _, node := c.Running(); node != nil {
				_ = node.ReleaseTermination(ctx, c.Name) // the next round tries again
			}
		}
	}
}

// hangAfterRestart strikes just before a restarted node can say that it is ready.
func hangAfterRestart(ctx context.Context, w *world.World, _ *rand.Rand) {
	c := awaitStop(ctx, w)
	serves := func(group string) bool {
		s, _ := c.Replica(group)
		return s.Leader != "" && s.Machine.State == "running"
	}
	for c != nil && world.Sleep(ctx, time.Millisecond) {
		if serves("g1") && serves("system") {
			hangOthers(w, c)
			return
		}
	}
}

// stranger changes the group g1 without the operator's knowledge.
func stranger(change func(context.Context, *client.Group) error) func(context.Context, *world.World, *rand.Rand) {
	return func(ctx context.Context, w *world.World, _ *rand.Rand) {
		cl := w.NewClient("stranger", client.Config{}, w.Computers...)
		defer cl.Close()
		for change(ctx, cl.Group("g1")) != nil && world.Sleep(ctx, 10*time.Millisecond) {
		}
	}
}
