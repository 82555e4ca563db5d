package operator

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// The checks of a continuous backup to which two pasts of a cluster write.
const (
	ForkIsTold     = "the status has a problem, or the latest point is the cluster's state"
	ChoiceEndsFork = "a choice ends a fork"
)

// Its counters.
const (
	archiveForked = "the continuous backup forks"
	lineChosen    = "a line of the continuous backup is chosen"
)

// forkToldWithin counts from the last write and fault.
const forkToldWithin = time.Minute

// ForkKinds returns the steps that give a cluster a second past. They do nothing at their time: see Operator.Fork.
func ForkKinds() []world.Kind {
	nothing := func(context.Context, *rand.Rand) {}
	return []world.Kind{task(world.ClusterImageKind, 16, 1, 0, 0, nothing), task(world.ClusterCopyKind, 16, 1, 0, 0, nothing)}
}

// A side is a cluster that runs: the first one, the same after it was put back, or a copy.
type side struct {
	*Operator
	name      string
	computers []*world.Computer
	past      ledger.Past
}

// Fork puts all nodes back to an image, or starts a copy of them that writes to the same place. It is called when the
// clients have gone, because it takes back what they were told.
func (o *Operator) Fork() {
	i := slices.IndexFunc(o.w.Plan.Steps, world.Forks)
	if i < 0 {
		return
	}
	ctx, step := context.Background(), o.w.Plan.Steps[i]
	r, first := step.Rand(), &side{o, "the cluster", o.nodes(), ledger.FirstPast}
	all, err := first.statuses(ctx)
	if err != nil || slices.ContainsFunc(all, func(s *pb.GroupStatusResponse) bool { return nameOf(s) == inMemory }) {
		return // no image has a group in memory
	}
	first.work(ctx, plan.Rand(step.Seed, "before the image"))
	o.w.Say("operator", "takes an image of all nodes")
	quiet := plan.OneOf(r, 0, imageAge, imageAge) // without that time, the last commands may be on their way to the store
	image := o.w.SaveImage(r, first.computers)
	first.work(ctx, plan.Rand(step.Seed, "after the image"))
	world.Sleep(ctx, quiet)

	second := &side{o, "the cluster after it was put back", first.computers, ledger.SecondPast}
	sides := []*side{second}
	if step.Kind == world.ClusterImageKind {
		o.w.Say("fault", "all nodes are put back to the image")
		image.PutBack()
	} else {
		o.w.Say("fault", "a copy of all nodes starts in a network of its own, with the same continuous backup")
		second.name, second.computers, sides = "the copy", image.StartCopy(), []*side{first, second}
	}
	var working sync.WaitGroup
	for _, s := range sides {
		working.Go(func() { s.work(ctx, plan.Rand(step.Seed, s.name)) })
	}
	working.Wait()
	world.Sleep(ctx, forkToldWithin)
	for _, s := range sides {
		s.checkTold(ctx, r)
	}
	for _, s := range sides[1:] {
		s.switchOff()
	}
	sides[0].choose(ctx, r)
}

func (s *side) client() *client.Client { return s.clientOf(s.computers...) }

func (s *side) statuses(ctx context.Context) ([]*pb.GroupStatusResponse, error) {
	cl := s.client()
	defer cl.Close()
	return statuses(ctx, cl)
}

// work writes to some groups, while a node may crash and the store be away. So a group may stay idle, or its log may
// lose the point at which the pasts part.
func (s *side) work(ctx context.Context, r *rand.Rand) {
	cl := s.client()
	defer cl.Close()
	pause := func() { world.Sleep(ctx, plan.Spread(r, time.Millisecond, 5*time.Second)) }
	if r.IntN(3) == 0 {
		s.w.Say("fault", "the store of the continuous backup is away")
		defer s.w.Say("fault", "the store is back")
		defer s.w.Store.Leave()()
	}
	for range 1 + r.IntN(3) {
		pause()
		for _, group := range s.w.Ledger.Groups() {
			writing, cancel := context.WithTimeout(ctx, commandTime)
			for range plan.OneOf(r, 0, 0, 1, 3, 100) {
				key := make([]byte, 300) // so that a small spool overflows
				for i := range key {
					key[i] = byte('a' + r.IntN(26))
				}
				_, _ = cl.Group(group).ProposeWithoutSession(writing, kv.Delete("operator/"+string(key)))
			}
			cancel()
		}
		if on := plan.OneOf(r, s.computers...); r.IntN(4) == 0 {
			s.w.Say("fault", "%s of %s is killed", on.Name, s.name)
			on.Kill()
		}
	}
	pause()
}

func (s *side) switchOff() {
	s.w.Say("operator", "switches %s off", s.name)
	for _, c := range s.computers {
		c.Disable()
		c.PowerCut()
	}
}

func archiveProblems(all ...*pb.GroupStatusResponse) (names []string) {
	for _, s := range all {
		for _, p := range s.GetHealth().GetProblems() {
			if strings.HasPrefix(p.GetName(), "archive-") {
				names = append(names, nameOf(s)+": "+p.GetName())
			}
		}
	}
	return names
}

// checkTold lets a group with a problem excuse only itself. A restore reads the system group first, so that excuses a refusal.
func (s *side) checkTold(ctx context.Context, r *rand.Rand) {
	all, err := s.statuses(ctx)
	if err != nil {
		s.w.Fail("it comes back", "%s gives no status: %v", s.name, err)
		return
	}
	s.w.Say("operator", "%s has the problems %v", s.name, archiveProblems(all...))
	systemHasProblem := slices.ContainsFunc(all, func(g *pb.GroupStatusResponse) bool {
		return g.GetInfo().GetSystem() && archiveProblems(g) != nil
	})
	for _, g := range all {
		if archiveProblems(g) != nil {
			s.w.Count(archiveForked)
		} else if wrong, refusal := s.compareLatest(ctx, r, g); wrong != nil || refusal != nil && !systemHasProblem {
			s.w.Fail(ForkIsTold, "%s has no problem with the backup of %s, but a restore: %v", s.name, nameOf(g), cmp.Or(wrong, refusal))
		}
	}
}

// choose follows the manual.
func (s *side) choose(ctx context.Context, r *rand.Rand) {
	var wrong error
	for began := time.Now(); time.Since(began) < comeBackWithin; world.Sleep(ctx, 5*time.Second) {
		node := s.node(r)
		if node == nil {
			continue
		}
		if node.Self().DataLevel < level.ArchiveForks {
			s.raiseLevel(ctx, r)
		}
		choices, err := s.archive(node).Choose(ctx, node)
		s.w.Say("operator", "diarchy backup choose: %+v, error %v", choices, err)
		if slices.ContainsFunc(choices, func(c archive.Choice) bool { return c.Left != nil }) {
			s.w.Count(lineChosen)
		}
		if wrong = s.isRestorable(ctx, r); wrong == nil {
			return
		}
	}
	s.w.Fail(ChoiceEndsFork, "%s was chosen again and again: %v", s.name, wrong)
}

func (s *side) isRestorable(ctx context.Context, r *rand.Rand) error {
	all, err := s.statuses(ctx)
	if problems := archiveProblems(all...); err != nil || problems != nil {
		return fmt.Errorf("its status has the problems %v, error %v", problems, err)
	}
	for _, g := range all {
		if wrong, refusal := s.compareLatest(ctx, r, g); wrong != nil || refusal != nil {
			return fmt.Errorf("a restore of %s: %w", nameOf(g), cmp.Or(wrong, refusal))
		}
	}
	return nil
}

// node returns nil if the one that it has chosen does not run.
func (s *side) node(r *rand.Rand) *framework.Node {
	_, node := plan.OneOf(r, s.computers...).Running()
	return node
}

func (s *side) archive(node *framework.Node) archive.Archive {
	return archive.Archive{Store: s.w.Store, Cluster: node.Cluster()}
}

// compareLatest plays a group to the latest point. That must be the state of its leader, or a later one of this side.
func (s *side) compareLatest(ctx context.Context, r *rand.Rand, g *pb.GroupStatusResponse) (wrong, refusal error) {
	leader, node := leaderOf(g), s.node(r)
	history, _ := engine.ParseUUID(leader.GetHistory())
	if node == nil || s.w.Ledger.At(s.past.Of(history), 0) == nil { // it has no leader, or is the system group
		return nil, nil
	}
	p := &latestPlayer{Node: node, ledger: s.w.Ledger}
	outcomes, err := backup.VerifyUntil(ctx, p, backup.Moment{Archive: s.archive(node)}, backup.RestoreOptions{Only: []string{nameOf(g)}})
	switch right := s.w.Ledger.From(s.past.Of(history), leader.GetNumber()); {
	case p.state == nil:
		return nil, fmt.Errorf("is refused: %v, error %v", outcomes, err)
	case !slices.Contains(right, p.state):
		return fmt.Errorf("gives the state %s, and the group has %s", p.state, right[0]), nil
	}
	return nil, nil
}

// A latestPlayer notes the state that its node plays, and loads it nowhere.
type latestPlayer struct {
	*framework.Node
	ledger *ledger.Ledger
	state  *ledger.Entry
}

// Play implements backup.PlayingCluster.
func (p *latestPlayer) Play(ctx context.Context, group string, export io.Reader, until service.Until, _ io.Writer) error {
	var file bytes.Buffer
	if err := p.Node.Play(ctx, group, export, until, &file); err != nil {
		return err
	}
	_, state, err := replica.ReadBackup(&file, kv.Name, 1<<30)
	if err != nil {
		return err
	}
	p.state = p.ledger.OfSnapshot(state)
	return engine.ErrDenied.Because("the state has been played, and is not loaded")
}
