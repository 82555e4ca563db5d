package operator

import (
	"context"
	"math/rand/v2"
	"time"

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
