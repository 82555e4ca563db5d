package operator

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm/kv"
)

// The counters of disasters.
const (
	nodeRefused     = "a node that has lost its identity gets an empty disk"
	clusterLost     = "a cluster is lost and restored"
	groupRecovered  = "a group is recovered"
	systemRecovered = "the system group is recovered"
	survivorDamaged = "a survivor reports damage"
	oneSurvivor     = "a switch leaves a recovery only one survivor"
	recoveryCut     = "a power cut during a recovery"
)

// afterwards returns a task that only notes a disaster. Disasters go beyond the fault model, and the
// manual's procedures for them are not meant to run beside anything else.
func (o *Operator) afterwards(strike func(context.Context, *rand.Rand)) func(context.Context, *rand.Rand) {
	return func(_ context.Context, r *rand.Rand) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.disaster = func(ctx context.Context) { strike(ctx, r) }
	}
}

// sufferDisaster is called when all steps have ended and the cluster has come back.
func (o *Operator) sufferDisaster() {
	strike := o.disaster
	if o.disaster = nil; strike == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), comeBackWithin)
	defer cancel()
	strike(ctx)
	o.Mend()
}

var lostIdentity = regexp.MustCompile(`(node|lineage)\.json`)

// replaceDisks does what the error of a node says that has lost both copies of node.json or lineage.json.
func (o *Operator) replaceDisks() {
	for _, c := range o.nodes() {
		if err := c.Failure(); err != nil && !c.Disk.Intact() && lostIdentity.MatchString(err.Error()) {
			o.w.Say("operator", "gives %s an empty disk", c.Name)
			o.w.Count(nodeRefused)
			release := c.Hold()
			c.Kill()
			c.Disk.Wipe()
			release()
		}
	}
}

// loseCluster follows docs/operating/restore-cluster.md.
func (o *Operator) loseCluster(ctx context.Context, r *rand.Rand) {
	w := o.w
	b, first := o.saveCluster(ctx, r), w.Computers[:w.Plan.Setup.Nodes]
	if b == nil || w.Plan.Setup.Level != 0 || !slices.Equal(o.nodes(), first) { // the new nodes have the configuration of the first
		return
	}
	cl := o.client(r)
	for _, name := range b.groups {
		o.scribble(ctx, cl, name)
	}
	_ = cl.Close()
	w.Say("fault", "all nodes are lost, and new ones start")
	w.Count(clusterLost)
	w.IsReplaced.Store(true)
	for _, name := range w.Ledger.Groups() {
		w.Ledger.Expect(ledger.Destroy, name)
		w.Ledger.Expect(ledger.Create, name) // by the nodes' configuration
	}
	for _, c := range first {
		c.Disable()
		c.PowerCut()
		c.Disk.Wipe()
	}
	for _, c := range first {
		c.Enable()
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for !b.restore(ctx, r, b.groups) { // clients write as soon as a group exists, so it must replace
		if !world.Sleep(ctx, time.Second) {
			w.Fail(ClusterReturns, "no attempt has restored all groups")
			return
		}
	}
}

// A loss is the way in which a quorum is lost.
type loss int

const (
	forEver      loss = iota
	forNow            // the lost nodes return for a while after the recovery
	namesReused       // the same, but new nodes have their names by then
	afterASwitch      // a group's only survivor has missed the end of a switch
)

// loseQuorum loses half or more of a group's voters, and follows the steps of
// docs/runbooks/quorum-lost.md for each group that has suffered.
func (o *Operator) loseQuorum(how loss) func(context.Context, *rand.Rand) {
	return o.afterwards(func(ctx context.Context, r *rand.Rand) { o.recoverQuorum(ctx, r, how) })
}

func (o *Operator) recoverQuorum(ctx context.Context, r *rand.Rand, how loss) {
	w := o.w
	cl := o.client(r)
	all, err := statuses(ctx, cl)
	_ = cl.Close()
	leaderless := func(s *pb.GroupStatusResponse) bool { return leaderOf(s) == nil }
	if err != nil || len(all) == 0 || slices.ContainsFunc(all, leaderless) || !w.Spend(world.FewerVoters) {
		return
	}
	struck := plan.OneOf(r, all...)
	if i := slices.IndexFunc(all, func(s *pb.GroupStatusResponse) bool { return o.mayRecoverSwitch(nameOf(s)) && len(voters(s)) >= 3 }); how == afterASwitch && i >= 0 {
		struck = all[i]
	}
	lost := o.votersOf(struck)
	r.Shuffle(len(lost), func(i, j int) { lost[i], lost[j] = lost[j], lost[i] })
	if how == afterASwitch {
		lost = lost[1:]
	} else {
		lost = lost[:plan.OneOf(r, (len(lost)+1)/2, len(lost)-1)]
	}
	isLost := func(c *world.Computer) bool { return slices.Contains(lost, c) }
	var recoveries []*recovery
	for _, s := range all {
		before := o.votersOf(s)
		switch left := slices.DeleteFunc(slices.Clone(before), isLost); {
		case len(left) == 0 || nameOf(s) == inMemory:
			return // such a group has no log to recover from
		case 2*len(left) <= len(before) && w.Drivers[s.GetInfo().GetSpec().GetEngine()].Recover == nil:
			return // or nothing to recover with
		case 2*len(left) <= len(before):
			recoveries = append(recoveries, &recovery{w: w, group: nameOf(s), id: s.GetInfo().GetId(), survivors: left})
		}
	}
	if len(recoveries) == 0 {
		return
	}

	survivors := slices.DeleteFunc(o.nodes(), isLost)
	for _, rec := range recoveries {
		if how == afterASwitch && rec.group == nameOf(struck) && o.mayRecoverSwitch(rec.group) {
			o.missSwitch(ctx, r, rec)
		}
	}
	o.strike(r, recoveries, lost, survivors)
	if own := plan.Rand(w.Plan.Seed, "start the survivors"); how == afterASwitch || own.IntN(3) == 0 {
		o.startSurvivors(ctx, own, recoveries, survivors)
	}
	for _, rec := range recoveries {
		rec.run(ctx, r)
	}
	for _, c := range survivors {
		time.AfterFunc(plan.Spread(r, time.Millisecond, time.Second), c.Enable)
	}
	world.Sleep(ctx, 2*time.Second)
	for _, rec := range recoveries {
		o.checkRecovery(ctx, r, rec)
	}
	switch how {
	case forNow:
		o.bringBack(ctx, r, recoveries, lost)
	case namesReused:
		o.bringBack(ctx, r, recoveries, o.reuseNames(ctx, lost))
		return // Mend gives the new nodes the places of the old ones
	}
	for _, c := range lost {
		_ = o.finish(ctx, r, o.drain(c.Name, true))
	}
}

// strike ends the lost nodes, and then stops the others. Before that, a survivor may fall behind.
func (o *Operator) strike(r *rand.Rand, recoveries []*recovery, lost, survivors []*world.Computer) {
	cl := o.client(r)
	defer cl.Close()
	var writing sync.WaitGroup
	defer writing.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	release := plan.OneOf(r, survivors...).Disk.Slow(plan.Spread(r, time.Millisecond, time.Second))
	for _, rec := range recoveries {
		if own := plan.Rand(r.Uint64(), "switch"); o.maySwitchInDisaster(rec.group) && own.IntN(3) != 0 {
			rec.switching = true
			writing.Go(func() { o.switchBeforeLoss(ctx, own, rec.group) })
		}
	}
	for range 20 {
		time.Sleep(50 * time.Millisecond)
		for _, rec := range recoveries {
			rec.watch()
			writing.Go(func() { o.scribble(ctx, cl, rec.group) })
		}
	}
	for _, c := range lost {
		o.w.Say("fault", "%s is lost for ever", c.Name)
		c.Disable()
		c.PowerCut()
	}
	release()
	time.Sleep(plan.Spread(r, time.Millisecond, time.Second))
	o.stopSurvivors(r, survivors)
}

// scribble writes a command that differs from all others. The clients have stopped writing by now.
func (o *Operator) scribble(ctx context.Context, cl *client.Client, group string) {
	if group != service.SystemGroup {
		_, _ = cl.Group(group).ProposeWithoutSession(ctx, kv.Delete(fmt.Sprintf("operator/%s/%v", group, o.w.Trace.Now())))
	}
}

func (o *Operator) votersOf(s *pb.GroupStatusResponse) (computers []*world.Computer) {
	for _, v := range voters(s) {
		computers = append(computers, o.w.Computer(v.GetName()))
	}
	return computers
}
