package enginetest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// A progressCase tests progress without healing, like TigerBeetle's liveness mode. Its body brings a group to a random
// moment of some operation. From then on only the core works: a bare majority of the voters, with intact disks.
// The core must commit. A case that heals all replicas cannot see that an engine waits for one of the others.
type progressCase struct {
	name string
	body func(*trial)
}

// A fate is what happens to the replicas outside the core.
type fate string

const (
	dead   fate = "dead"    // connections end, and new ones are refused
	frozen fate = "frozen"  // connections stay open and silent, and take writes until their buffers are full
	cutOff fate = "cut off" // the same, but every write blocks
	deaf   fate = "deaf"    // the replica is heard, but hears nothing
)

var fates = []fate{dead, frozen, cutOff, deaf}

// progressSeeds returns at least eight seeds in a row, which have every fate with three and with five voters.
func progressSeeds() (first, end uint64) {
	first, _ = strconv.ParseUint(os.Getenv("ENGINETEST_SEED"), 10, 63) // 0 if it is not set
	if os.Getenv("ENGINETEST_ALL") != "" {
		return first, first + 80
	}
	return first, first + 8
}

func (pc progressCase) run(t *testing.T, s Start) {
	for seed, end := progressSeeds(); seed < end && !t.Failed(); seed++ {
		pc.try(t, s, seed)
	}
}

// trial is one run of a progressCase, on a group of its own.
type trial struct {
	*engineGroup
	rng  *rand.Rand
	fate fate
	busy bool // the leader gets proposals while time passes
	// electorates has the voters of each membership that may be in force. The core has a majority of each.
	electorates [][]*member
	// needed are in the core in any case.
	needed []*member
	// ctx ends with the trial, which then waits for the calls that it has interrupted.
	ctx   context.Context
	calls sync.WaitGroup
}

func (pc progressCase) try(t *testing.T, s Start, seed uint64) {
	voters, fate, outcome := 3+2*int(seed%2), fates[seed/2%4], "before the faults"
	defer func() {
		if t.Failed() {
			t.Logf("ENGINETEST_SEED=%d, %d voters: %s", seed, voters, outcome)
		}
	}()
	disk := memfs.New()
	saveTime := func(c *engine.Config) {
		c.ShortOfDisk = func() bool { return true } // a follower needs a snapshot sooner
		if s.supportsFS() {
			c.FS = disk
			if err := storage.MkdirAll(disk, c.Dir, 0o700); err != nil {
				t.Fatal(err)
			}
		}
	}
	engineCase{voters: voters, tune: saveTime, body: func(b *engineGroup) {
		ctx, cancel := context.WithCancel(context.Background())
		tr := &trial{engineGroup: b, ctx: ctx, rng: rand.New(rand.NewPCG(seed, 0)), fate: fate, electorates: [][]*member{b.live()}}
		defer tr.calls.Wait()
		defer cancel()
		tr.busy = tr.rng.IntN(2) == 0
		b.awaitCaughtUp(b.write(16))
		tr.varyDelays()
		pc.body(tr)
		core := tr.chooseCore()
		outcome = fmt.Sprintf("%v must commit while the others are %s", ids(core), fate)
		tr.keepOnly(core)
		b.write(16)
		outcome = "after the core has committed"
	}}.run(t, s)
}

func ids(ns []*member) (out []engine.NodeID) {
	for _, n := range ns {
		out = append(out, n.id)
	}
	return out
}

func without(ns []*member, not ...*member) []*member {
	return slices.DeleteFunc(slices.Clone(ns), func(n *member) bool { return slices.Contains(not, n) })
}

func (tr *trial) shuffled(ns []*member) []*member {
	ns = slices.Clone(ns)
	tr.rng.Shuffle(len(ns), func(i, j int) { ns[i], ns[j] = ns[j], ns[i] })
	return ns
}

func (tr *trial) upTo(d time.Duration) time.Duration { return time.Duration(tr.rng.Int64N(int64(d))) }

// varyDelays gives each link its own delay, so that a message to all replicas has reached only some when the faults begin.
// It includes a replica that joins later.
func (tr *trial) varyDelays() {
	for from := range len(tr.nodes) + 1 {
		for to := range len(tr.nodes) + 1 {
			tr.network.Memory().SetQuality(string(nodeID(from)), string(nodeID(to)), memnet.Quality{Delay: tr.upTo(4 * time.Millisecond)})
		}
	}
}

// pass lets time pass, with some twenty rounds of proposals if the trial is busy.
func (tr *trial) pass(d time.Duration) {
	const rounds = 20
	for range rounds {
		for _, n := range tr.live() {
			if tr.busy && n.e.Status().Role == engine.RoleLeader {
				n.send(16)
			}
		}
		time.Sleep(d / rounds)
	}
}

// interrupt begins a call that takes a few round trips, and may have any result. It returns at a random moment during
// the call or soon after. Or it returns as soon as the call has affected its subject, which may be the first to know.
func (tr *trial) interrupt(subject *member, call func(context.Context) error) {
	before := subject.e.Status()
	tr.calls.Go(guard(tr.t, func() { _ = call(tr.ctx) }))
	if tr.rng.IntN(2) == 0 {
		tr.pass(tr.upTo(4 * time.Millisecond << tr.rng.IntN(4)))
		return
	}
	for range 500 {
		if now := subject.e.Status(); now.Term != before.Term || now.Membership.ID != before.Membership.ID {
			return
		}
		time.Sleep(100 * time.Microsecond)
	}
}

// chooseCore returns a random set that has a majority of each electorate, and no replica to spare. It mostly lacks the leader.
func (tr *trial) chooseCore() []*member {
	order := tr.shuffled(without(tr.nodes, tr.needed...))
	leader := slices.IndexFunc(order, func(n *member) bool { return n.e != nil && n.e.Status().Role == engine.RoleLeader })
	if tr.rng.IntN(8) != 0 && leader >= 0 {
		order[0], order[leader] = order[leader], order[0]
	}
	core := tr.nodes
	for _, n := range order {
		rest := without(core, n)
		lacksMajority := func(voters []*member) bool { return 2*len(without(voters, rest...)) >= len(voters) }
		if !slices.ContainsFunc(tr.electorates, lacksMajority) {
			core = rest
		}
	}
	return core
}

// keepOnly lets all replicas outside the core meet their fate, at the same moment. It starts and connects those of the core.
func (tr *trial) keepOnly(core []*member) {
	outside := without(tr.nodes, core...)
	for _, n := range tr.nodes {
		n.heal()
	}
	for _, n := range outside {
		switch tr.fate {
		case frozen:
			for _, o := range tr.nodes {
				n.faults.Cut(o.id, streamnet.BothWays)
				o.faults.Cut(n.id, streamnet.FromNode)
			}
		case deaf:
			n.hearsNothing()
		case dead, cutOff:
			n.isolate()
		}
	}
	if tr.fate == dead {
		for _, n := range outside {
			n.stopEngine(canceled())
		}
		for _, n := range outside {
			n.heal()
		}
	}
	for _, n := range without(core, tr.live()...) {
		n.start()
	}
}

// leave makes a replica miss what follows. One that has lost its memory would not count as intact.
func (tr *trial) leave(n *member) {
	n.isolate()
	if tr.rng.IntN(4) != 0 && tr.s.Durability != memoryMode {
		n.stopEngine(canceled())
	}
}

// progressInElection: the faults begin in a calm group, or after some leaders have been cut off.
func progressInElection(tr *trial) {
	tr.pass(tr.upTo(3 * time.Second))
	for range tr.rng.IntN(3) {
		l := tr.leader()
		for _, n := range tr.nodes {
			n.heal()
		}
		l.isolate()
		tr.pass(tr.upTo(3 * time.Second))
	}
}

// progressInSnapshot: a voter of the core has received a part of a snapshot.
func progressInSnapshot(tr *trial) {
	const snapshotBytes = 128 << 10
	f := tr.shuffled(tr.others(tr.leader()))[0]
	tr.needed = []*member{f}
	tr.leave(f)
	rest := without(tr.nodes, f)
	missed := tr.write(16)
	written := missed
	keepsIt := func(n *member) bool { return n.e.Status().First <= missed }
	for batch := 1; slices.ContainsFunc(rest, keepsIt); batch *= 2 {
		if batch > 4096 {
			tr.t.Fatalf("the log does not get shorter\n%s", tr.describe())
		}
		for range 24 { // an engine may keep a number of batches, or of entries
			written = tr.write(times(batch, 16)...)
		}
		for _, n := range rest {
			tr.until(string(n.id)+" has received it", func() bool { return n.host.at() >= written })
			n.snapshot(snapshotBytes)
		}
	}
	network := tr.network.Memory()
	defer network.Inject(memnet.Fault{To: []string{string(f.id)}, OneWay: true, Quality: memnet.Quality{Bandwidth: 4 * snapshotBytes}})()
	if f.heal(); f.e == nil {
		f.start()
	}
	part := tr.rng.IntN(snapshotBytes)
	tr.until(string(f.id)+" gets a snapshot", func() bool { return network.Carried(string(f.id)) > part || f.host.at() >= written })
}

// progressInTransfer: the leader is handing leadership over.
func progressInTransfer(tr *trial) {
	l := tr.leader()
	e, to := l.e, tr.shuffled(tr.others(l))[0]
	tr.interrupt(to, func(ctx context.Context) error { return e.Transfer(ctx, to.id) })
}

// progressInChange: a voter is being replaced, and one of the steps is in progress. Replicas may disagree on whether
// that step is committed, so the core has a majority of the voters before it, and of those after it.
func progressInChange(tr *trial) {
	voters, n := tr.live(), tr.add(nil)
	n.start()
	ops := []engine.ChangeOp{engine.AddLearner, engine.Promote, engine.Promote, engine.Demote, engine.Remove, engine.Remove}
	op, subject, after := ops[tr.rng.IntN(len(ops))], n, voters
	if op != engine.AddLearner {
		tr.settle(engine.AddLearner, n)
		after = tr.live()
	}
	if op == engine.Demote || op == engine.Remove {
		tr.settle(engine.Promote, n)
		subject = tr.shuffled(without(voters, tr.leader()))[0]
		voters, after = after, without(after, subject)
	}
	tr.electorates = [][]*member{voters, after}
	e := tr.leader().e
	tr.interrupt(subject, func(ctx context.Context) error { return e.Change(ctx, engine.Change{Op: op, Node: subject.id}, 0) })
}

// progressAfterReplacement: the core consists of a new voter, and of those that were away while it replaced another.
func progressAfterReplacement(tr *trial) {
	tr.needed = tr.shuffled(tr.others(tr.leader()))[:len(tr.nodes)/2]
	for _, away := range tr.needed {
		tr.leave(away)
	}
	n := tr.add(nil)
	for _, away := range tr.needed {
		away.isolate() // from the new replica too
	}
	n.start()
	tr.settle(engine.AddLearner, n)
	tr.settle(engine.Promote, n)
	old := tr.shuffled(without(without(tr.nodes, tr.needed...), n, tr.leader()))[0]
	tr.settle(engine.Remove, old)
	tr.needed, tr.electorates = append(tr.needed, n), [][]*member{without(tr.nodes, old)}
	tr.pass(tr.upTo(time.Second))
}

// settle makes a change, and waits until the members that are not away know it to be committed. Until then an engine may
// need a majority of the previous voters.
func (tr *trial) settle(op engine.ChangeOp, n *member) {
	tr.change(op, n)
	written := tr.write(16)
	for _, o := range without(tr.members(), tr.needed...) {
		tr.until(string(o.id)+" knows of the change", func() bool { return o.host.at() >= written })
	}
}
