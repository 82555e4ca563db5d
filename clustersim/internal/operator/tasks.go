package operator

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// Kinds returns the operator's tasks.
func (o *Operator) Kinds() []world.Kind {
	const ms, s = time.Millisecond, time.Second
	return []world.Kind{
		task("create a group", 6, 2, 5*ms, 10*s, o.createGroup),
		task("destroy a group", 6, 2, 5*ms, 10*s, o.destroyGroup),
		task("upgrade a machine", 5, 3, 10*ms, 10*s, o.upgradeMachine),
		task("deploy programs", 5, 3, 1*s, 20*s, o.deployPrograms),
		task("create a group from another", 5, 2, 1*s, 20*s, o.signUp),
		task("forge a program", 10, 1, 1*s, 10*s, o.forgeProgram),
		task("deploy a stale build", 10, 1, 1*s, 10*s, o.deployStale),
		task("remove a key", 10, 1, 1*s, 10*s, o.removeKey),
		task("switch engines", 1, 3, 1*s, 30*s, o.switchEngine),
		task(PurgeKind, 4, 2, 5*s, 30*s, func(ctx context.Context, r *rand.Rand) { purgeGroup(ctx, o, r) }),
		task("raise the feature level", 2, 1, 10*ms, 10*s, o.raiseLevel),
		task("transfer a leadership", 4, 5, 10*ms, 10*s, o.onReplica(o.transfer)),
		task("place a leader", 8, 2, 10*ms, 10*s, o.onReplica(o.placeLeader)),
		task("set a quota", 4, 4, 10*ms, 10*s, o.changeQuota),
		task(LimitsKind, 3, 4, 100*ms, 10*s, o.changeLimits),
		task(TicketKind, 8, 1, 0, 0, func(context.Context, *rand.Rand) {}),
		task("take a snapshot", 6, 4, 10*ms, 10*s, o.onReplica(o.takeSnapshot)),
		task("rebuild a replica", 6, 3, 10*ms, 10*s, o.onReplica(o.rebuildReplica)),
		task("shrink a replica", 6, 3, 10*ms, 10*s, o.onReplica(o.shrinkReplica)),
		task("add a node", 3, 2, 5*s, 20*s, o.addNode),
		task("change members", 4, 4, 50*ms, 30*s, o.changeMembers),
		task("replace a replica", 6, 2, 50*ms, 30*s, o.replaceReplica),
		task("drain a node", 4, 4, 500*ms, 60*s, o.drainNode),
		task("lose a node for good", 6, 1, 1*s, 30*s, o.loseNode),
		task("terminate servers", 6, 1, 5*s, 40*s, o.terminateServers),
		task("restart a node", 3, 3, 1*s, 15*s, o.restartNode),
		task("restart all nodes", 8, 1, 10*s, 30*s, o.restartAll),
		task("rehearse a loss", 6, 2, 1*s, 10*s, o.rehearseLoss),
		task("shortage of memory", 6, 2, 3*s, 30*s, o.crowdOne),
		task("outgrown nodes", 10, 1, 5*s, 25*s, o.outgrowAll),
		task("make a mistake", 6, 3, 5*s, 10*s, o.makeMistake),
		task("backup of a group", 5, 3, 1*s, 20*s, o.saveAndRestoreGroup),
		task("backup of the cluster", 10, 2, 1*s, 20*s, o.saveAndRestoreCluster),
		task("export and replay", 4, 3, 1*s, 20*s, o.exportAndReplay),
		task("create a group in memory", 6, 1, 5*s, 10*s, o.createInMemory),
		task("lost quorum", 4, 1, 0, 0, o.loseQuorum(forEver)),
		task("lost quorum that returns", 8, 1, 0, 0, o.loseQuorum(forNow)),
		task("lost quorum whose names are reused", 12, 1, 0, 0, o.loseQuorum(namesReused)),
		task("lost quorum after a switch", 12, 1, 0, 0, o.loseQuorum(afterASwitch)),
		task("lost cluster", 25, 1, 0, 0, o.afterwards(o.loseCluster)),
		task(CloneKind, 15, 1, 0, 0, o.afterwards(o.cloneNode)),
		task(ImageKind, 15, 1, 0, 0, o.afterwards(o.putImageBack)),
		task("outgrown disk", 15, 1, 0, 0, o.afterwards(o.outgrowDisk)),
	}
}

func task(name string, oneIn, most int, shortest, longest time.Duration, do func(context.Context, *rand.Rand)) world.Kind {
	return world.Kind{
		Kind: plan.Kind{Name: name, OneIn: oneIn, Most: most, Shortest: shortest, Longest: longest},
		Do:   func(ctx context.Context, _ *world.World, r *rand.Rand) { do(ctx, r) },
	}
}

// Counters returns the names of what the operator counts.
func Counters() []string {
	return []string{
		"a group is created", "a group is destroyed", "a machine is upgraded", "the feature level is raised by a command",
		"a leadership is transferred", "a leader is placed", "a snapshot is ordered", "a replica is rebuilt", quotaSet, quotaTried, deployed, forgeryRefused,
		removedKeyRefused, staleRefused, createdFromBuild, "a replica is shrunk",
		"group add-learner", "group promote", "group demote", "group remove", "a replica is replaced",
		"a node is added", "a node is drained", "a drain is refused", "a drained node is started again", "a node is lost for good", "replace_after has emptied a node",
		"a lost node is needed again", "an interrupted command is repeated", "advice is followed",
		canStop + " is tried", noProblem + " is tried", `"ready" is tried`, "a mistake is refused", shortageTried, asideTried,
		canTerminate + " is tried", forgottenReturns,
		logAside, logBack, diskIsFree, commandSkipped, haltResolved, leaderLeft, skipRefused, callOutlived, answerMissed,
		firedLate, crashedInTakeover, world.TakenOver, limitsSet, limitTried, ticketsCompared, ticketRefused,
		groupSaved, groupRestored, restoreUncertain, clusterRestored, groupReplayed,
		nodeRefused, clusterLost, groupRecovered, systemRecovered, survivorDamaged, recoveryCut, oneSurvivor, FormerReturn, memoryCreated, memoryLost,
		nameReused, switchMissed, survivorStarted, twinEnded, copyTried, imageReplaced,
		switchBegun, switchFinished, switchRefused, switchCalledOff, switchTooLate, switchSeen, purged, purgeIncomplete,
	}
}

// count counts what a command has done, if it has succeeded.
func (o *Operator) count(name string, err error) {
	if err == nil {
		o.w.Count(name)
	}
}

// A Group lets another package aim the operator's tasks at one group. It describes the group as it was when it was picked.
type Group struct {
	o *Operator
	s *pb.GroupStatusResponse
}

// PickGroup returns a healthy group of the clients that is on disk and has three voters or more, or nil.
func PickGroup(o *Operator, r *rand.Rand) *Group {
	cl := o.client(r)
	defer cl.Close()
	groups := slices.DeleteFunc(soundGroups(context.Background(), cl), func(s *pb.GroupStatusResponse) bool {
		return leaderOf(s) == nil || len(voters(s)) < 3 || nameOf(s) == inMemory || !slices.Contains(o.w.Ledger.Groups(), nameOf(s))
	})
	if len(groups) == 0 {
		return nil
	}
	return &Group{o, plan.OneOf(r, groups...)}
}

// Name returns the group's name.
func (g *Group) Name() string { return nameOf(g.s) }

// Leader returns the computer of its leader.
func (g *Group) Leader() *world.Computer { return g.o.w.Computer(leaderOf(g.s).GetName()) }

// Voters returns the computers of its voters.
func (g *Group) Voters() []*world.Computer { return g.o.votersOf(g.s) }

// HasMember reports whether a computer has one of its replicas.
func (g *Group) HasMember(c *world.Computer) bool { return replicaOn(g.s, c.Name) != nil }

// Write repeats a harmless command until it succeeds, or the time is over.
func (g *Group) Write(ctx context.Context, cl *client.Client, within time.Duration) error {
	return write(ctx, cl, g.s.GetInfo(), within)
}

// TakeSnapshot orders a snapshot on the leader.
func (g *Group) TakeSnapshot(ctx context.Context, r *rand.Rand) {
	g.o.takeSnapshot(ctx, r, g.Name(), g.Leader().Name)
}

// FindSpare starts a spare computer, if every node has a replica.
func (g *Group) FindSpare(ctx context.Context, r *rand.Rand) {
	if len(g.o.outside(g.s)) == 0 {
		g.o.addNode(ctx, r)
	}
}

// ChangeMembers mostly replaces a voter, and most often the leader.
func (g *Group) ChangeMembers(ctx context.Context, r *rand.Rand) {
	if free := g.o.outside(g.s); len(free) > 0 && r.IntN(8) != 0 {
		old := plan.OneOf(r, append(g.Voters(), g.Leader())...)
		_ = g.o.finish(ctx, r, g.o.replace(g.Name(), old.Name, plan.OneOf(r, free...).Name))
	} else {
		changeMembersOf(ctx, g.o, r, g.s)
	}
}

// Transfer hands the leadership to any voter.
func (g *Group) Transfer(ctx context.Context, r *rand.Rand) {
	g.o.transfer(ctx, r, g.Name(), plan.OneOf(r, g.Voters()...).Name)
}

// Switch gives the group another engine, or other options.
func (g *Group) Switch(ctx context.Context, r *rand.Rand) {
	_ = g.o.run(ctx, r, g.o.switchCommand(g.Name(), g.o.drawSwitch(r, g.s.GetInfo().GetSpec())))
}
