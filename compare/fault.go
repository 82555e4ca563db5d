package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/figure"
)

// faultKind is one fault that --fault offers.
type faultKind struct {
	name string
	// sentence and clause describe the fault. The headline uses the clause.
	sentence, clause string
	// made and undone label the marks in a timeline: the start and the end of the fault.
	made, undone string
	// hold is how long the fault lasts. 0 means that the fault is one operation, such as a
	// transfer, during which the group must keep serving.
	hold time.Duration
	// needsInjection is true if the cluster must be started with support for network and disk
	// faults.
	needsInjection bool
	// elects is true if the fault makes the other replicas elect a new leader, after their
	// timeouts.
	elects bool
	// late is true if writes pause some time after the fault's start. The longest time between two writes
	// then stands for the time to the next write.
	late bool
	// summed is for late faults that can stop writes repeatedly. The sum of those pauses then stands for that time.
	summed bool
	// slows is true if writes become slow instead of stopping. Only prompt ones then count as writes.
	slows bool
	// degrades is true if the fault should stop no writes, so that its figure is the latency while it lasts.
	degrades bool
	// long is true if the fault needs a load of long commands.
	long bool
	// alone is true if the fault gets a new cluster, because nodes that remember earlier outages react differently to it.
	alone bool
	// takes is about how long the operation lasts, if hold is 0.
	takes time.Duration
	// model says how the injected fault differs from the real one, if that matters for the figures.
	model string
}

var faultKinds = []faultKind{
	{name: "kill-leader", clause: "when the leader was killed", sentence: "the leader's process is killed (SIGKILL), then restarted", made: "leader killed", undone: "restarted", hold: 3 * time.Second, elects: true},
	{name: "kill-follower", clause: "when a follower was killed", sentence: "a follower's process is killed (SIGKILL), then restarted", made: "follower killed", undone: "restarted", hold: 3 * time.Second},
	{name: "pause-leader", clause: "when the leader froze", sentence: "the leader's process is paused (SIGSTOP), then resumed", made: "leader paused", undone: "resumed", hold: 4 * time.Second, elects: true},
	{name: "cut-leader", clause: "when the leader was cut off", sentence: "the leader and the other nodes cannot reach each other; clients reach all nodes", made: "leader cut off", undone: "healed", hold: 4 * time.Second, needsInjection: true, elects: true},
	{name: "cut-one-way", clause: "when the leader received nothing from the other nodes", sentence: "the leader receives nothing from the other nodes, but they receive its messages", made: "leader receives nothing", undone: "healed", hold: 4 * time.Second, needsInjection: true, elects: true},
	{name: "slow-disk", clause: "when the leader's disk was slow", sentence: "every fsync on the leader's disk takes 100 ms longer", made: "leader's disk slow", undone: "fast again", hold: 4 * time.Second, needsInjection: true},
	{
		name: "slow-follower", clause: "while a follower was slow", made: "follower slow", undone: "fast again",
		sentence: "the round trips and the syncs of the follower that is nearest to the leader take 100 ms longer",
		hold:     4 * time.Second, needsInjection: true, degrades: true, alone: true,
	},
	{name: "full-disk", clause: "when the leader's disk was full", sentence: "the leader's disk is full for a while; afterwards its replica is restarted if it has stopped", made: "leader's disk full", undone: "space again", hold: 4 * time.Second, needsInjection: true},
	{name: "slow-network", clause: "when the network was slow", sentence: "every message between nodes takes 10 to 15 ms longer, and 1 % must be sent again", made: "network slow", undone: "fast again", hold: 4 * time.Second, needsInjection: true},
	{name: "kill-plugin", clause: "when the leader's state machine was killed", sentence: "the process of the leader's state machine is killed; its node starts a new one", made: "state machine killed", undone: "", hold: 3 * time.Second},
	{name: "rolling-restart", clause: "while the nodes were restarted", sentence: "all nodes are stopped gracefully and restarted, one after the other, the leader last", made: "first node stopped", undone: "last node back", takes: 5 * time.Second},
	{name: "add-remove", clause: "while a replica was replaced", sentence: "a follower is removed from the group, and a new replica takes its place", made: "follower removed", undone: "new replica votes", takes: time.Second},
	{name: "transfer", clause: "when leadership was transferred", sentence: "the leader transfers its leadership to another replica", made: "transfer requested", undone: "transferred"},
	{name: "switch-engine", clause: "while the engine was switched", sentence: "the group switches to the other engine (in one process: to a new instance of its own), and back", made: "switch requested", undone: "switch back requested", late: true, takes: 4 * time.Second},
	{
		name: loseSite, clause: "when the leader's site was lost", made: "site lost", undone: "restarted",
		sentence: "each site in turn loses its power while it has the leader; without a layout, the leader's node does",
		hold:     9 * time.Second, needsInjection: true, elects: true, // after a failed read, clients avoid their zone for 5 s
		model: "The site's links fall silent, and its processes are killed. Unlike in a power cut, what they had not synced survives. " +
			"A real router may also report the site as unreachable, which ends waits sooner.",
	},
	{
		name: "forget-connections", clause: "when the connections died silently", made: "connections dead", undone: "fault ended",
		sentence: "all connections between nodes die without an error, as when a firewall forgets them; new ones work",
		hold:     10 * time.Second, needsInjection: true, late: true, summed: true,
		model: "The kernel does not see this fault, so its keep-alives and timeouts end no connection. Only the nodes' own checks do.",
	},
	{
		name: "lose-long-packets", clause: "when the leader's long packets vanished", made: "long packets vanish", undone: "healed",
		sentence: "the leader's packets of more than 1,400 bytes vanish, as behind a tunnel with a wrong MTU",
		hold:     12 * time.Second, needsInjection: true, elects: true, late: true, summed: true, long: true,
		model: "A longer write to a connection blocks, with all behind it. A real kernel would buffer it, may join short writes " +
			"into long packets, and may probe for a smaller MTU. Handshakes pass here, although those of TLS can be long.",
	},
	{
		name: "narrow-leader", clause: "when the leader's link was narrow", made: "link narrow", undone: "wide again",
		sentence: "the leader sends only 1 Mbit/s on each connection to another node; writes count only if they take less than 250 ms",
		hold:     30 * time.Second, needsInjection: true, late: true, summed: true, slows: true, long: true, alone: true,
		model: "Only writes count that took at most 250 ms more than the distances explain. Each connection has the rate to itself, " +
			"and loses nothing. On a real port all share it, with clients and gossip, and heartbeats get lost, so an election may come first.",
	},
	{
		name: "flap-leader", clause: "while the preferred leader came and went", made: "first cut", undone: "fault ended",
		sentence: "the node that place-leader names is cut off for 4 s and back for 6 s, three times",
		takes:    flaps * (flapAway + flapBack), needsInjection: true, elects: true, late: true, summed: true, alone: true,
		model: "Bytes that were held up arrive as soon as the link is back. Real TCP would wait for its next retransmission, " +
			"which can take as long again as the cut. Clients reach the node all the time.",
	},
	{
		name: overload, clause: "in a traffic spike", made: "spike begins", undone: "spike ends",
		sentence: "callers that wait 2 s send three times as many operations as the engine has just served to 256 clients",
		hold:     spikeLasts, alone: true,
		model: "The timeline shows a light load beside the spike, from the same client. The callers share this host with the nodes, " +
			"so with a fast state machine they may run out of CPU, and send less.",
	},
	{name: powerCut, sentence: "all nodes lose what they had not synced, in separate rounds on simulated disks; only lost writes count"},
}

// How slow the slow faults are. The descriptions above quote these values.
const (
	slowSync, slowTrip    = 100 * time.Millisecond, 100 * time.Millisecond
	slowDelay, slowJitter = 10 * time.Millisecond, 5 * time.Millisecond
	slowLoss              = 0.01
)

// FaultNames returns the valid values of Config.Faults.
func FaultNames() []string {
	names := make([]string, 0, len(faultKinds))
	for _, k := range faultKinds {
		names = append(names, k.name)
	}
	return names
}

// FaultText describes a fault in one sentence. It returns "" for an unknown fault.
func FaultText(name string) string {
	if i := slices.IndexFunc(faultKinds, func(k faultKind) bool { return k.name == name }); i >= 0 {
		return faultKinds[i].sentence
	}
	return ""
}

// Model says where the model of the fault differs from what a kernel and a network would do. It is "" if that does not matter.
func (f Fault) Model() string { return trialNamed(f.Name).model }

// IsSummed reports whether the fault's figure is the time without writes in all, and not that until the next write.
func (f Fault) IsSummed() bool { return trialNamed(f.Name).summed }

// Breakable is a Cluster that can suffer faults.
type Breakable interface {
	Cluster
	// Break injects the named fault. It calls onFault right before, and returns once the
	// fault is in place. The returned function undoes the fault; it is nil if nothing must be
	// undone.
	Break(ctx context.Context, fault string, onFault func()) (undo func(context.Context) error, err error)
	// Whole waits until every replica takes part again and has all commands that the leader
	// had when Whole was called.
	Whole(ctx context.Context) error
}

// checkFaults returns an error if one of the faults cannot be injected into a contestant.
func (c *Config) checkFaults() error {
	if c.Recovery && c.Work.voters() < 2 {
		return errors.New("a replica catches up with another, and the group has only one voter: use more nodes")
	}
	for _, name := range c.Faults {
		if FaultText(name) == "" {
			return fmt.Errorf("no fault %q: expected one of %s", name, strings.Join(FaultNames(), ", "))
		}
		if name == overload || name == powerCut { // they need nothing of the cluster
			continue
		}
		if c.Work.voters() < 3 && (name != loseSite || c.Work.Layout == nil) {
			return fmt.Errorf("fault %s: the group needs at least 3 nodes to continue without one, and has %d", name, c.Work.voters())
		}
		for _, x := range c.Contestants {
			if x.Start == nil {
				continue // the method Check passes an empty contestant, to validate all other settings
			}
			why := "it does not support faults"
			if x.Suffers != nil {
				why = x.Suffers(name, c.Work)
			}
			if why != "" {
				return fmt.Errorf("fault %s on engine %s: %s", name, x.Name, why)
			}
		}
	}
	return nil
}

// withInjection sets Work.injectable if one of the faults needs it. Other clusters run
// without support for such faults, because the support costs a little performance.
func (w Work) withInjection(trials []trial) Work {
	w.injectable = slices.ContainsFunc(trials, func(t trial) bool { return t.needsInjection })
	return w
}

// Faults are measured under a load that any engine can handle, so that missing answers are
// due to the fault. The load runs for a while before the fault, and after the cluster has
// recovered.
const (
	faultRate   = 1000 // operations a second
	calmBefore  = 2 * time.Second
	calmAfter   = time.Second
	wholeWithin = 30 * time.Second
	// settledFor is the end of a fault, in which its latency is measured.
	settledFor = 2 * time.Second
)

// fault injects a fault and undoes it while the given client keeps working. It returns
// what the client saw.
func (s *stage) fault(ctx context.Context, kind trial, from Client) (FaultRound, error) {
	if kind.faultKind.name == overload {
		return s.overload(ctx, kind, from)
	}
	cluster, ok := s.cluster.(Breakable)
	if !ok {
		return FaultRound{}, errors.New("this cluster does not support faults")
	}
	keys, offered := kind.load(s.keys)
	return s.faultUnder(ctx, kind, cluster, from, keys, offered)
}

// faultUnder is the method "fault" with a given load.
func (s *stage) faultUnder(ctx context.Context, kind trial, cluster Breakable, from Client, keys *keyspace, offered Offered) (FaultRound, error) {
	seen := newObserver(from, kind.faultKind, s.keys.work)
	t := startTraffic(seen, keys, offered, keys.work.Arrivals, fmt.Sprintf("%d.%s", s.turn, kind.name()))
	did, err := kind.make(ctx, cluster, t, seen)
	h := t.stop()
	if err != nil || ctx.Err() != nil {
		return FaultRound{}, err
	}
	faultAfter := seen.faultAt.Sub(t.began)
	round := roundOf(h, faultAfter)
	round.faultAt = seen.faultAt
	for _, m := range did.marks {
		round.Marks = append(round.Marks, Mark{AtS: m.at.Sub(seen.faultAt).Seconds(), What: m.what})
	}
	round.FirstWriteS, round.SilenceS = seen.outage(t.began.Add(h.took))
	if kind.late {
		round.PauseFromS, round.Pauses = seen.pauseFrom.Seconds(), seen.pauses // the clients have stopped
	}
	if kind.hold > 0 && kind.undone != "" {
		round.Outlasted = round.isStoppedAt(round.Marks[1].AtS)
	}
	if clients := keys.work.clientsOf(kind); did.during != nil {
		round.Before, round.During, round.Leader = did.before.latencies(clients), did.during.latencies(clients), did.leader
	}
	round.Problem = s.cluster.Trouble()
	late, cancel := context.WithTimeout(context.WithoutCancel(ctx), readBackWithin+opWithin)
	defer cancel()
	round.Verdict = t.witness.verdict(late, s.client)
	return round, nil
}

// harm begins a clause that the fault's times end.
func (w Work) harm(k *faultKind) string {
	if k.slows {
		return k.clause + ", writes were slow for"
	}
	if needed := w.neededFor(k); len(needed) > 0 {
		others := slices.DeleteFunc(w.Layout.places(), func(site string) bool { return slices.Contains(needed, site) })
		return "when the leader was in " + figure.Either(others) + " and that site was lost, writes stopped for"
	}
	return k.clause + ", writes stopped for"
}

// load returns the load that the fault is measured under. A machine's own commands cannot be made longer.
func (k *faultKind) load(usual *keyspace) (*keyspace, Offered) {
	if !k.long || len(usual.commands) > 0 {
		return usual, Offered{Rate: faultRate}
	}
	w := usual.work
	w.SizeBytes, w.Mix, w.ReadPercent = longBytes, "", 0
	return newKeyspace(w, nil), Offered{Rate: longRate}
}

type moment struct {
	at   time.Time
	what string
}

// course is what happened in a trial.
type course struct {
	marks []moment
	// before and during are for FaultRound.Before and During, and leader for FaultRound.Leader. "during" may be nil.
	before, during *window
	leader         string
}

// make runs the whole sequence: wait, inject the fault, hold it, undo it, and wait for the
// cluster to recover.
func (k trial) make(ctx context.Context, c Breakable, t *traffic, seen *observer) (did course, err error) {
	for until := time.Now().Add(wholeWithin); !seen.hears() && time.Now().Before(until) && notify.Sleep(ctx, 20*time.Millisecond); {
	}
	// At first the clients connect, and the fault catches the last operations.
	did.before = t.watch(time.Now().Add(calmBefore/4), calmBefore/2)
	if !notify.Sleep(ctx, calmBefore) {
		return did, nil
	}
	undo, err := c.Break(ctx, k.name(), seen.markFault)
	defer func() {
		if undo != nil { // returning early: undo the fault, so that the cluster can stop
			late, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
			defer cancel()
			_ = undo(late)
		}
	}()
	if err != nil {
		return did, fmt.Errorf("%s: %w", k.name(), err)
	}
	did.marks = []moment{{seen.faultAt, k.made}}
	if k.hold > 0 {
		seen.inPlace()
		did.during = t.watch(time.Now().Add(k.hold-settledFor), settledFor)
		if !k.wait(ctx, seen) {
			return did, nil
		}
		if sites, ok := c.(sited); ok && k.site != "" {
			did.leader = sites.leaderSite(ctx)
		}
	}
	if k.undone != "" {
		did.marks = append(did.marks, moment{time.Now(), k.undone})
	}
	if undo != nil {
		err := undo(ctx)
		undo = nil
		if err != nil {
			return did, fmt.Errorf("undo %s: %w", k.name(), err)
		}
	}
	whole, cancel := context.WithTimeout(ctx, wholeWithin)
	defer cancel()
	if err := c.Whole(whole); err != nil {
		return did, fmt.Errorf("%s: the group did not recover: %w", k.name(), err)
	}
	if k.hold > 0 {
		did.marks = append(did.marks, moment{time.Now(), "all have caught up"})
	}
	if !k.brief {
		notify.Sleep(ctx, calmAfter)
	}
	return did, nil
}

// wait returns when the fault has lasted long enough. It returns false if ctx ends first.
func (k trial) wait(ctx context.Context, seen *observer) bool {
	if !k.brief {
		return notify.Sleep(ctx, k.hold)
	}
	for until := time.Now().Add(k.hold); time.Now().Before(until) && !seen.hasWritten(); {
		if !notify.Sleep(ctx, 20*time.Millisecond) {
			return false
		}
	}
	return true
}
