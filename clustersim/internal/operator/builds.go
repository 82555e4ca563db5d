package operator

import (
	"context"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/node/health"
)

// The checks of nodes that restart with another build.
const (
	RewriteHidden = "a replica whose past was rewritten does not serve"
	RebuildServes = "a build that computes the same serves"
	OwnStateKept  = "a leader takes no state of another build"

	FormerBuildTried = "the former build is put back"
	AcceptTried      = "a rewritten past is accepted"
	LoanTried        = "a leader needs a state among other builds"
)

// The kinds of steps that ChangeBuilds looks for.
const (
	SameBuildKind  = "nodes get a build that computes the same"
	WrongBuildKind = "a node gets a build that computes differently"
	NewBuildKind   = "all nodes get a build that computes differently"
	MixedBuildKind = "all followers get another build"
)

var buildKinds = []string{SameBuildKind, WrongBuildKind, NewBuildKind, MixedBuildKind}

// replayedWithin is how long a node may take to start and to replay, in a cluster without faults.
const replayedWithin = time.Minute

// BuildKinds returns those kinds. They do nothing among the faults.
func BuildKinds() (kinds []world.Kind) {
	for _, name := range buildKinds {
		kinds = append(kinds, task(name, 8, 1, 0, 0, func(context.Context, *rand.Rand) {}))
	}
	return kinds
}

// ChangeBuilds takes the plan's first step of such a kind, in a cluster that has come back. A group's nodes restart in
// turn with another build of its machine, and the operator takes one of the ways out.
func (o *Operator) ChangeBuilds() {
	steps := o.w.Plan.Steps
	i := slices.IndexFunc(steps, func(s plan.Step) bool { return slices.Contains(buildKinds, s.Kind) })
	if i < 0 {
		return
	}
	r := plan.Rand(o.w.Plan.Seed, "builds")
	cl := o.client(r)
	defer cl.Close()
	all, _ := statuses(context.Background(), cl)
	if slices.ContainsFunc(all, func(s *pb.GroupStatusResponse) bool { return s.GetInfo().GetSpec().GetDurability() == "memory" }) {
		return // the restarts could lose it
	}
	all = slices.DeleteFunc(soundGroups(context.Background(), cl), func(s *pb.GroupStatusResponse) bool {
		return !slices.Contains(o.w.Ledger.Groups(), nameOf(s))
	})
	if len(all) == 0 {
		return
	}
	s := plan.OneOf(r, all...)
	c := &buildChange{Operator: o, cl: cl, group: nameOf(s), info: s.GetInfo()}
	for _, replica := range s.GetReplicas() {
		c.nodes = append(c.nodes, o.w.Computer(replica.GetName()))
	}
	r.Shuffle(len(c.nodes), func(i, k int) { c.nodes[i], c.nodes[k] = c.nodes[k], c.nodes[i] })
	if !slices.Contains(c.nodes, nil) && c.logTelltale() {
		c.run(steps[i].Kind)
	}
}

// buildChange is one group whose nodes get another build.
type buildChange struct {
	*Operator
	cl    *client.Client
	group string
	info  *pb.GroupInfo
	nodes []*world.Computer
}

// logTelltale reports whether the log has the command that tells the builds apart, and each replica's digest of it.
func (c *buildChange) logTelltale() bool {
	ctx, cancel := context.WithTimeout(context.Background(), commandTime)
	defer cancel()
	_, node := c.nodes[0].Running()
	if node == nil {
		return false
	}
	got, err := node.Propose(ctx, c.group, service.Command{Data: ledger.Telltale()})
	for err == nil && world.Sleep(ctx, time.Second) {
		if !slices.ContainsFunc(c.nodes, func(on *world.Computer) bool {
			own, _ := on.Replica(c.group)
			return own.Digests == nil || own.Digests.Right == 0 || own.Digests.Judged < got.Token.Number
		}) {
			return true
		}
		err = write(ctx, c.cl, c.info, pause) // an idle group may have no point that all its replicas know
	}
	return false
}

func (c *buildChange) run(kind string) {
	end := c.w.Steps.Begin()
	switch kind {
	case SameBuildKind:
		c.restart(ledger.SameBuild, c.nodes...)
	case MixedBuildKind:
		c.restart(ledger.SameBuild, c.nodes[1:]...)
		c.checkOwnState(c.nodes[0])
		c.restart(ledger.SameBuild, c.nodes[0])
	case WrongBuildKind:
		c.w.Rebuild(c.group)
		if len(c.restart(ledger.OtherBuild, c.nodes[0])) > 0 {
			c.w.Count(FormerBuildTried)
		}
		c.restart(ledger.FirstBuild, c.nodes[0])
	case NewBuildKind:
		c.w.Rebuild(c.group)
		rewritten := c.restart(ledger.OtherBuild, c.nodes...)
		if len(rewritten) == len(c.nodes) {
			c.w.Count(AcceptTried)
		} else if c.accept() != nil { // a snapshot has kept another replica's past
			for _, on := range rewritten {
				c.retry("group rebuild", func(ctx context.Context) error { return c.cl.Group(c.group).Rebuild(ctx, on.Name) })
			}
		}
	}
	c.retry("group accept", func(context.Context) error { return c.accept() }) // or its notes would stay
	end()
	c.Mend()
}

// checkOwnState lets the only node with the first build lead, and take a snapshot while captures are long.
func (c *buildChange) checkOwnState(on *world.Computer) {
	if own, _ := on.Replica(c.group); service.IsDeployed(own.Machine.Machine) {
		return // its name says which build it is, and another checksum only means another system
	}
	c.retry("group transfer", func(ctx context.Context) error { return c.cl.Group(c.group).Transfer(ctx, on.Name) })
	// A new leader borrows only from followers that it has seen catch up. Until then, the check below cannot fail.
	if !c.logTelltale() {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), replayedWithin)
	defer cancel()
	defer c.w.Ledger.LengthenCaptures(c.group, 2*health.LongCapture)()
	_, node := on.Running()
	if node == nil {
		return
	}
	before := c.w.Ledger.Captures(on.Name, c.group)
	_, err := node.Propose(ctx, c.group, service.Command{Data: ledger.Telltale()}) // no earlier capture will do
	if err == nil {
		_, err = node.TakeSnapshot(ctx, c.group)
	}
	if err != nil {
		return
	}
	if c.w.Count(LoanTried); c.w.Ledger.Captures(on.Name, c.group) == before {
		c.w.Fail(OwnStateKept, "%s has a new snapshot of %s, which its own machine has not captured", on.Name, c.group)
	}
}

func (c *buildChange) accept() error {
	ctx, cancel := context.WithTimeout(context.Background(), commandTime)
	defer cancel()
	return c.cl.Group(c.group).Accept(ctx)
}

// retry repeats a command for a while. If it never succeeds, the cluster does not come back.
func (c *buildChange) retry(name string, command func(context.Context) error) {
	ctx, cancel := context.WithTimeout(context.Background(), replayedWithin)
	defer cancel()
	for {
		err := command(ctx)
		c.w.Say("operator", "%s %s: %v", name, c.group, err)
		if err == nil || !world.Sleep(ctx, time.Second) {
			return
		}
	}
}

// restart gives nodes a build, one after the other, and returns those whose replicas then refuse to serve.
func (c *buildChange) restart(build ledger.Build, nodes ...*world.Computer) (rewritten []*world.Computer) {
	for _, on := range nodes {
		c.w.Say("fault", "%s restarts with the build %q of %s", on.Name, build, c.group)
		release := on.Hold()
		on.Stop()
		c.w.Ledger.Install(on.Name, c.group, build)
		release()
		switch m := c.awaitReplay(on); {
		case build != ledger.OtherBuild && m.Replay.HasDiffered():
			c.w.Fail(RebuildServes, "%s on %s is %s: %s", c.group, on.Name, m.State, m.Replay)
		case m.State == service.MachineRewritten:
			rewritten = append(rewritten, on)
		}
	}
	return rewritten
}

// awaitReplay asks a replica for its state again and again, until a second after its replay.
func (c *buildChange) awaitReplay(on *world.Computer) (m service.MachineStatus) {
	ctx, cancel := context.WithTimeout(context.Background(), replayedWithin)
	defer cancel()
	for left := 50; left > 0 && world.Sleep(ctx, 20*time.Millisecond); {
		c.checkHidden(ctx, on)
		own, _ := on.Replica(c.group)
		if m = own.Machine; own.Leader != "" && (m.State == "running" || m.State == service.MachineRewritten) {
			left--
		}
	}
	return m
}

func (c *buildChange) checkHidden(ctx context.Context, on *world.Computer) {
	_, node := on.Running()
	if node == nil || !c.w.Ledger.HasRewritten(on.Name, c.group) {
		return
	}
	_, read := node.Query(ctx, c.group, service.ReadQuery{Data: kv.GetQuery("any"), Consistency: service.Stale, NoForward: true})
	_, backup := node.BackupHere(ctx, c.group, io.Discard)
	_, snapshot := node.TakeSnapshot(ctx, c.group)
	// A snapshot from the leader may have replaced the state meanwhile.
	if (read == nil || backup == nil || snapshot == nil) && c.w.Ledger.HasRewritten(on.Name, c.group) {
		c.w.Fail(RewriteHidden, "%s on %s has rewritten its past; a read: %v; a backup: %v; a snapshot: %v", c.group, on.Name, read, backup, snapshot)
	}
}
