package operator

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
)

// The checks of a machine that cannot write its state.
const (
	SpoiledServes = "a group serves while its snapshots fail"
	SpoiledSeldom = "a snapshot that fails is tried seldom"
	SpoiledIsTold = "what the machine says of its snapshot is told"
	SpoiledEnds   = "an upgrade ends failing snapshots"

	// SpoilKind is the step that Spoil looks for.
	SpoilKind = "snapshots fail"

	spoiledHealed     = "failing snapshots work again"
	spoiledHandedOver = "an upgrade gets a state that cannot be saved"
	spoiledReplayed   = "an upgrade replays the log"
)

const (
	spoiledFor = 10 * time.Second
	// spoiledTriesMax is far more than one node makes meanwhile, by itself and for the operator.
	spoiledTriesMax = 15
)

// SpoilKinds returns the step that Spoil looks for. It does nothing among the faults.
func SpoilKinds() []world.Kind {
	return []world.Kind{task(SpoilKind, 4, 1, 0, 0, func(context.Context, *rand.Rand) {})}
}

// SpoilCounters returns the names of what Spoil counts.
func SpoilCounters() []string { return []string{spoiledHealed, spoiledHandedOver, spoiledReplayed} }

// Spoil takes the plan's step of that kind, in a cluster that has come back. The machines of a group cannot write their
// state while its clients go on, and a node may crash. Then that ends by itself, or the operator upgrades the group.
// Among the faults, many tasks and much of the advice would need a snapshot.
func (o *Operator) Spoil() {
	i := o.stepOf(SpoilKind)
	if i < 0 {
		return
	}
	r := o.w.Plan.Steps[i].Rand()
	seed := o.w.Plan.Steps[i].Seed // tests choose the cases with it
	way := seed % 3                // it heals, hands over, or replays
	cl := o.client(r)
	defer cl.Close()
	all := slices.DeleteFunc(soundGroups(context.Background(), cl), func(s *pb.GroupStatusResponse) bool { return leaderOf(s) == nil || !o.isOwn(s) })
	if len(all) == 0 {
		return
	}
	s := plan.OneOf(r, all...)
	sp := &spoiling{Operator: o, r: r, cl: cl, info: s.GetInfo(), Spoiling: ledger.Spoiling{
		Group: nameOf(s), Machine: leaderOf(s).GetMachine().GetRuns(),
		Kind: plan.OneOf(r, fsm.ErrUnsavable, fsm.ErrLost), InWriting: seed/3%3 == 1, HandsOver: way == 1,
	}}
	on := o.w.Computer(plan.OneOf(r, s.GetReplicas()...).GetName())
	if on == nil {
		return
	}
	own, _ := on.Replica(sp.Group)
	sp.run(on, way == 1 || way == 2 && own.Level >= level.UpgradeTerms)
}

type spoiling struct {
	*Operator
	ledger.Spoiling
	r    *rand.Rand
	cl   *client.Client
	info *pb.GroupInfo
}

func (s *spoiling) run(on *world.Computer, upgrades bool) {
	s.w.Say("fault", "the snapshots of %s fail: %v, in writing: %v", s.Group, s.Kind, s.InWriting)
	end, stop := s.w.Steps.Begin(), s.w.Ledger.Spoil(s.Spoiling)
	s.checkTold()
	if s.info.GetSpec().GetDurability() != "memory" && s.r.IntN(2) == 0 {
		s.w.Say("fault", "%s is killed", on.Name)
		on.Kill()
	}
	for began := time.Now(); time.Since(began) < spoiledFor; time.Sleep(250 * time.Millisecond) {
		if err := write(context.Background(), s.cl, s.info, outage); err != nil {
			s.w.Fail(SpoiledServes, "%s has taken no write for %v: %v", s.Group, outage, err)
		}
	}
	counter := spoiledHealed
	if upgrades {
		counter = s.upgrade()
	}
	if tries := stop(); tries > spoiledTriesMax {
		s.w.Fail(SpoiledSeldom, "one node has tried %d snapshots of %s", tries, s.Group)
	}
	end()
	s.Mend()
	s.w.Count(counter)
}

// insist repeats a command until it succeeds or is refused, because a machine may be restarting.
func (s *spoiling) insist(c command) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for {
		if err := s.Operator.run(ctx, s.r, c); err == nil || refused(err) || !world.Sleep(ctx, time.Second) {
			return err
		}
	}
}

func (s *spoiling) checkTold() {
	err := s.insist(commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(s.Group).SaveSnapshot(ctx, io.Discard)
		return err
	}, "group snapshot save %s", s.Group))
	ctx, cancel := context.WithTimeout(context.Background(), commandTime)
	defer cancel()
	status, _ := s.cl.Group(s.Group).Status(ctx)
	for what, text := range map[string]string{"a backup": fmt.Sprint(err), "its status": fmt.Sprint(status.GetProblems())} {
		if !strings.Contains(text, ledger.ErrSpoiled.Error()) {
			s.w.Fail(SpoiledIsTold, "the snapshots of %s fail, and %s says: %s", s.Group, what, text)
		}
	}
}

// upgrade returns the name of its counter.
func (s *spoiling) upgrade() string {
	to, counter := ledger.NewMachine, spoiledReplayed
	if ledger.VersionOf(s.Machine) == ledger.VersionOf(to) {
		to = ledger.OldMachine
	}
	if s.HandsOver {
		counter = spoiledHandedOver
	} else {
		s.w.Ledger.Expect(ledger.Replay, s.Group)
	}
	err := s.insist(commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.Group(s.Group).UpgradeWith(ctx, to, client.UpgradeOptions{Replay: !s.HandsOver, AllowDowngrade: true})
		return err
	}, "group upgrade %s to %s, replay: %v", s.Group, to, !s.HandsOver))
	if err != nil {
		s.w.Fail(SpoiledEnds, "%s: %v", s.Group, err)
	}
	return counter
}
