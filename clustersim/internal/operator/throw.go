package operator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// The checks of a group that skips commands that throw.
const (
	SkipHasNoEffect  = "a skipped command has no effect"
	SkipLosesNothing = "a skip loses and doubles no other command"
	SkipGoesOn       = "a group goes on after a command has thrown"

	throwKind, throwAndCrashKind    = "commands throw", "commands throw while a node crashes"
	throwAndLeaveKind, lackDiskKind = "commands throw while the leader leaves", "machines lack disk"

	commandSkipped = "a command is skipped"
	haltResolved   = "a group that skips is halted, and resolved"
	leaderLeft     = "a leader leaves commands that throw to the next"
	skipRefused    = "a skip that could lose a write is refused"
)

const (
	senders, commandsEach = 3, 12
	// throwingTime limits a command, and the wait for a replica's last state.
	throwingTime = time.Minute
)

// ThrowKinds returns the steps that Throw looks for. They do nothing among the faults.
func ThrowKinds() []world.Kind {
	nothing := func(context.Context, *rand.Rand) {}
	return []world.Kind{
		task(throwKind, 6, 1, 0, 0, nothing), task(throwAndCrashKind, 4, 1, 0, 0, nothing),
		task(throwAndLeaveKind, 6, 1, 0, 0, nothing), task(lackDiskKind, 8, 1, 0, 0, nothing),
	}
}

// Throw takes the plan's steps of those kinds, in a cluster that has come back. Clients send commands to a group
// that skips, a third of which throw. If a node crashes meanwhile, the group may halt, and the operator resolves that.
func (o *Operator) Throw() {
	for _, s := range o.w.Plan.Steps {
		if slices.Contains([]string{throwKind, throwAndCrashKind, throwAndLeaveKind, lackDiskKind}, s.Kind) && len(o.nodes()) >= 3 {
			t := &throwing{Operator: o, r: s.Rand(), kind: s.Kind, disturbed: s.Kind != throwKind}
			t.cl = o.client(t.r)
			t.group = t.cl.Group(world.BrittleGroup)
			if t.create() {
				t.play()
			}
			ctx, cancel := context.WithTimeout(context.Background(), commandTime)
			_ = o.finish(ctx, t.r, destroy(world.BrittleGroup))
			cancel()
			t.cl.Close()
			o.Mend()
		}
	}
}

// throwing is one such step.
type throwing struct {
	*Operator
	r         *rand.Rand
	kind      string
	disturbed bool // commands may fail, and the term may end
	cl        *client.Client
	group     *client.Group
	before    *pb.GroupStatusResponse

	mu           sync.Mutex
	acknowledged []int
}

// create fails below level.Skips.
func (t *throwing) create() bool {
	ctx, cancel := context.WithTimeout(context.Background(), throwingTime)
	defer cancel()
	g := plan.OneOf(t.r, t.w.Plan.Setup.Groups...)
	if t.run(ctx, t.r, commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.CreateGroup(ctx, &pb.GroupSpec{Name: world.BrittleGroup, Engine: g.Engine, Options: g.Options, Machine: world.BrittleMachine, Replicas: 3, OnCrash: "skip"})
		return err
	}, "group create %s --engine %s --on-crash skip", world.BrittleGroup, g.Engine)) != nil || !world.Sleep(ctx, settling) {
		return false
	}
	t.before, _ = status(ctx, t.cl, world.BrittleGroup)
	return len(voters(t.before)) == 3 && len(problems(t.before)) == 0
}

func (t *throwing) play() {
	switch t.kind {
	case throwAndLeaveKind:
		if !t.leaveUndecided() {
			return
		}
	case lackDiskKind:
		t.lackDisk()
	}
	defer notify.Go(context.Background(), t.resolveHalts)()
	var all sync.WaitGroup
	for i := range senders {
		r := rand.New(rand.NewPCG(t.r.Uint64(), 0))
		all.Go(func() { t.send(r, 1+i*commandsEach) })
	}
	if t.kind == throwAndCrashKind {
		defer t.w.Steps.Begin()()
		time.Sleep(plan.Between(t.r, 0, time.Second))
		c := t.w.Computer(plan.OneOf(t.r, voters(t.before)...).GetName())
		t.w.Say("fault", "%s is killed", c.Name)
		c.Kill()
	}
	all.Wait()
	for _, v := range voters(t.before) {
		t.checkReplica(t.w.Computer(v.GetName()))
	}
}

// send sends the numbers from the given one on, and reads after each.
func (t *throwing) send(r *rand.Rand, first int) {
	ctx, cancel := context.WithTimeout(context.Background(), throwingTime)
	defer cancel()
	for i := range commandsEach {
		n := (first + i) * plan.OneOf(r, 1, 1, -1)
		_, err := t.group.Propose(ctx, fmt.Append(nil, n))
		switch {
		case err == nil:
			t.mu.Lock()
			t.acknowledged = append(t.acknowledged, n)
			t.mu.Unlock()
		case n < 0 && errors.Is(err, client.ErrSkipped):
			t.w.Count(commandSkipped)
		case errors.Is(err, client.ErrSkipped):
			t.w.Fail(SkipLosesNothing, "the command %d, which does not throw, was skipped", n)
		case !t.disturbed:
			t.w.Fail(SkipGoesOn, "without any fault, the command %d has failed: %v", n, err)
		}
		if _, err := t.read(ctx, t.group, plan.OneOf(r, client.Linearizable, client.Stale)); err != nil && !t.disturbed {
			t.w.Fail(SkipGoesOn, "without any fault, a read has failed: %v", err)
		}
	}
}

// read returns the state, and checks it. A linearizable read must have all that was acknowledged.
func (t *throwing) read(ctx context.Context, g *client.Group, c client.Consistency) (state []int, err error) {
	t.mu.Lock()
	acknowledged := slices.Clone(t.acknowledged)
	t.mu.Unlock()
	a, err := g.Query(ctx, nil, client.ReadOptions{Consistency: c})
	if err == nil {
		err = json.Unmarshal(a.Value, &state)
	}
	switch {
	case err != nil:
	case slices.ContainsFunc(state, func(n int) bool { return n < 0 }):
		t.w.Fail(SkipHasNoEffect, "a read shows a command that throws: %v", state)
	case len(slices.Compact(slices.Sorted(slices.Values(state)))) != len(state),
		c == client.Linearizable && slices.ContainsFunc(acknowledged, func(n int) bool { return !slices.Contains(state, n) }):
		t.w.Fail(SkipLosesNothing, "a read shows %v, after %v were acknowledged", state, acknowledged)
	}
	return state, err
}

// checkReplica waits until a replica has the group's state. Without a fault, each skip has cost it at most one restart.
func (t *throwing) checkReplica(c *world.Computer) {
	ctx, cancel := context.WithTimeout(context.Background(), throwingTime)
	defer cancel()
	there := t.clientOf(c)
	defer there.Close()
	for {
		want, err := t.read(ctx, t.group, client.Linearizable)
		got, _ := t.read(ctx, there.Group(world.BrittleGroup), client.Stale)
		s, _ := c.Replica(world.BrittleGroup)
		if err == nil && slices.Equal(got, want) && s.Machine.State == "running" && s.Machine.Backlog == 0 {
			// A cluster that balances its leaders may move that of a new group at any time.
			lostLeader := uint64(s.Term) != t.before.GetTerm() && !t.w.Plan.Setup.BalanceLeaders
			if !t.disturbed && (s.Machine.Restarts > len(s.Skipped) || lostLeader) {
				t.w.Fail(SkipGoesOn, "%d skips have cost %s %d restarts, and the terms %d to %d", len(s.Skipped), c.Name, s.Machine.Restarts, t.before.GetTerm(), s.Term)
			}
			return
		}
		if !world.Sleep(ctx, 100*time.Millisecond) {
			t.w.Fail(SkipGoesOn, "%s has %v, and the group %v (%v): %+v", c.Name, got, want, err, s.Machine)
			return
		}
	}
}

// resolveHalts skips the commands at which the leader is halted. That happens if a leader has crashed before its decision.
func (t *throwing) resolveHalts(ctx context.Context) {
	for world.Sleep(ctx, 500*time.Millisecond) {
		s, _ := status(ctx, t.cl, world.BrittleGroup)
		if m := leaderOf(s).GetMachine(); m.GetState() == "halted" {
			at := m.GetHalted().GetNumber()
			if t.kind != throwAndCrashKind {
				t.w.Fail(SkipGoesOn, "although no node has crashed, the group is halted at command %d: %s", at, m.GetHalted().GetCause())
			}
			t.w.Say("operator", "diarchy group resolve %s --at %d --skip", world.BrittleGroup, at)
			t.count(haltResolved, t.group.Skip(ctx, at))
		}
	}
}
