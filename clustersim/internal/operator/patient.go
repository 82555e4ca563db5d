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
)

// The checks of the calls and timers of a durable machine.
const (
	CallOutlivesRestarts = "a durable machine's call outlives restarts"
	AnsweredCallEnds     = "a durable machine's call ends once it is answered"
	LateTimersFire       = "late timers fire once, in order, and alike on all replicas"

	callOutlived = "a call outlives restarts"
	answerMissed = "no replica has seen a call's answer"
	firedLate    = "late timers have fired in several ticks"
)

// waitingTime limits each stage of such a step.
const waitingTime = 2 * time.Minute

// restarts are the kinds of these steps, with what they do to the group's computers.
var restarts = []struct {
	kind string
	do   func(*waiting)
}{
	{"calls wait while nodes restart in turn", (*waiting).restartInTurn},
	{"calls wait while all nodes crash", (*waiting).crashAll},
	{"calls wait while all machines die", (*waiting).loseMachines},
}

// WaitKinds returns the steps that Wait looks for. They do nothing among the faults.
func WaitKinds() (kinds []world.Kind) {
	for _, r := range restarts {
		kinds = append(kinds, task(r.kind, 12, 1, 0, 0, func(context.Context, *rand.Rand) {}))
	}
	return kinds
}

// Wait takes the plan's steps of those kinds, in a cluster that has come back. Six calls wait on a durable machine,
// three of them since before a snapshot. Two are answered just as the restarts begin, and the others afterwards.
// Late timers come due meanwhile.
func (o *Operator) Wait() {
	for _, s := range o.w.Plan.Steps {
		for _, restart := range restarts {
			if s.Kind != restart.kind || len(o.nodes()) < 3 {
				continue
			}
			t := &waiting{Operator: o, r: s.Rand()}
			t.cl = o.client(t.r)
			if t.group = t.cl.Group(world.PatientGroup); t.create() {
				t.play(restart.do)
			}
			ctx, cancel := context.WithTimeout(context.Background(), commandTime)
			_ = o.finish(ctx, t.r, destroy(world.PatientGroup))
			cancel()
			t.cl.Close()
			o.Mend()
		}
	}
}

// waiting is one such step.
type waiting struct {
	*Operator
	r         *rand.Rand
	cl        *client.Client
	group     *client.Group
	computers []*world.Computer // of the voters
	beside    sync.WaitGroup    // the answers that cross the restarts
}

// The calls that are answered just as the restarts begin, and those that are answered afterwards.
var crossing, outliving = []int{1, 4}, []int{2, 3, 5, 6}

func (t *waiting) create() bool {
	for _, c := range t.w.Computers {
		c.Patient.Erase()
	}
	t.computers = t.createOwn(t.r, t.cl, world.PatientGroup, world.PatientMachine)
	return t.computers != nil
}

// createOwn creates a group of three for one step, and returns the computers of its voters; nil unless it is healthy.
func (o *Operator) createOwn(r *rand.Rand, cl *client.Client, name, machine string) (computers []*world.Computer) {
	ctx, cancel := context.WithTimeout(context.Background(), waitingTime)
	defer cancel()
	g := plan.OneOf(r, o.w.Plan.Setup.Groups...)
	if o.run(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
		_, err := cl.CreateGroup(ctx, &pb.GroupSpec{Name: name, Engine: g.Engine, Options: g.Options, Machine: machine, Replicas: 3})
		return err
	}, "group create %s --engine %s", name, g.Engine)) != nil || !world.Sleep(ctx, settling) {
		return nil
	}
	s, _ := status(ctx, cl, name)
	if len(voters(s)) != 3 || len(problems(s)) > 0 {
		return nil
	}
	for _, v := range voters(s) {
		computers = append(computers, o.w.Computer(v.GetName()))
	}
	return computers
}

func (t *waiting) play(restart func(*waiting)) {
	ctx, end := context.WithCancel(context.Background())
	var calls sync.WaitGroup
	defer calls.Wait()
	defer end()
	var all []int
	for n := 1; n <= 6; n++ {
		if n == 4 {
			t.takeSnapshots(ctx)
		}
		calls.Go(func() { t.call(ctx, n) })
		if all = append(all, n); !t.await(all, func(context.Context) {}) {
			return // the cluster's level has no calls
		}
	}
	if !t.await(all, t.setTimers) {
		return
	}
	restart(t)
	t.beside.Wait()
	if !t.await(nil, func(ctx context.Context) { t.answer(ctx, all) }) {
		t.w.Fail("it comes back", "group %s has not executed the answers to its calls", world.PatientGroup)
		return
	}
	overdue := time.AfterFunc(waitingTime, func() {
		t.w.Fail(AnsweredCallEnds, "a client of group %s still waits, although its machine has answered all calls", world.PatientGroup)
		end()
	})
	calls.Wait()
	if overdue.Stop() {
		t.checkTimers()
	}
}

// setTimers repeats the command until it is known to have happened.
func (t *waiting) setTimers(ctx context.Context) {
	for ctx.Err() == nil {
		if _, err := t.group.ProposeWithoutSession(ctx, fmt.Append(nil, world.SetTimers)); err == nil {
			return
		}
		world.Sleep(ctx, 100*time.Millisecond)
	}
}

// checkTimers asks each replica which timers it has fired.
func (t *waiting) checkTimers() {
	var first []world.Fired
	for i, c := range t.computers {
		fired := t.firedOn(c)
		if i == 0 {
			first = fired
		}
		if len(fired) != world.PatientTimers {
			t.w.Fail(LateTimersFire, "%s has fired %d of %d timers", c.Name, len(fired), world.PatientTimers)
			return
		}
		for n, f := range fired {
			if f.Number != n || f != first[n] {
				t.w.Fail(LateTimersFire, "in place %d, %s has fired %+v; %s has %+v", n, c.Name, f, t.computers[0].Name, first[n])
				return
			}
		}
	}
	if first[0].Count > 0 {
		t.w.Count(firedLate)
	}
}

// firedOn waits until a replica has fired all timers, and returns what it has fired by then.
func (t *waiting) firedOn(c *world.Computer) (fired []world.Fired) {
	ctx, cancel := context.WithTimeout(context.Background(), waitingTime)
	defer cancel()
	there := t.clientOf(c)
	defer there.Close()
	for len(fired) < world.PatientTimers && world.Sleep(ctx, 500*time.Millisecond) {
		a, err := there.Group(world.PatientGroup).Query(ctx, []byte(world.FiredQuery), client.ReadOptions{Consistency: client.Stale})
		if err == nil {
			_ = json.Unmarshal(a.Value, &fired) // the machine has written it
		}
	}
	return fired
}

func (t *waiting) takeSnapshots(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, waitingTime)
	defer cancel()
	for _, c := range t.computers {
		there := t.clientOf(c)
		_, _ = there.Group(world.PatientGroup).TakeSnapshot(ctx) // without one, the replay is longer
		there.Close()
	}
}

// call sends a number, and judges how its call ends.
func (t *waiting) call(ctx context.Context, n int) {
	got, err := t.group.Propose(ctx, fmt.Append(nil, n))
	switch {
	case ctx.Err() != nil, errors.Is(err, client.ErrRefused):
	case err == nil && string(got.Value) == fmt.Sprint(n):
		t.w.Count(callOutlived)
	case slices.Contains(crossing, n) && errors.Is(err, client.ErrResultGone):
		t.w.Count(answerMissed)
	default:
		t.w.Fail(CallOutlivesRestarts, "the call %d has ended with %q, %v", n, got.Value, err)
	}
}

// answer may be repeated, so it ignores errors.
func (t *waiting) answer(ctx context.Context, calls []int) {
	for _, n := range calls {
		_, _ = t.group.ProposeWithoutSession(ctx, fmt.Append(nil, -n))
	}
}

// await repeats an action until exactly these calls wait, and reports whether that has happened in time.
func (t *waiting) await(want []int, action func(context.Context)) bool {
	ctx, cancel := context.WithTimeout(context.Background(), waitingTime)
	defer cancel()
	for world.Sleep(ctx, 100*time.Millisecond) {
		action(ctx)
		var got []int
		if a, err := t.group.Query(ctx, nil, client.ReadOptions{}); err == nil && json.Unmarshal(a.Value, &got) == nil && slices.Equal(got, want) {
			return true
		}
	}
	return false
}

// cross begins to answer some calls, and returns at any moment of that.
func (t *waiting) cross() {
	t.beside.Go(func() { t.await(outliving, func(ctx context.Context) { t.answer(ctx, crossing) }) })
	time.Sleep(100*time.Millisecond + plan.Between(t.r, 0, 20*time.Millisecond))
}

func (t *waiting) restartInTurn() {
	defer t.w.Steps.Begin()()
	t.cross()
	for _, c := range t.computers {
		t.w.Say("operator", "%s is restarted", c.Name)
		c.Stop()
		time.Sleep(settling)
	}
}

func (t *waiting) crashAll() {
	defer t.w.Steps.Begin()()
	t.cross()
	for _, c := range t.computers {
		defer c.Hold()()
		if t.r.IntN(2) == 0 {
			t.w.Say("fault", "%s is killed", c.Name)
			c.Kill()
		} else {
			t.w.Say("fault", "%s loses its power", c.Name)
			c.PowerCut()
			c.Patient.LosePower(t.r)
		}
	}
	time.Sleep(plan.Between(t.r, 0, 3*time.Second))
}

func (t *waiting) loseMachines() {
	t.w.Say("fault", "the machines of group %s die after their next commit", world.PatientGroup)
	for _, c := range t.computers {
		c.Patient.DieAfterCommit()
	}
	t.cross()
}
