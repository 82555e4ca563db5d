package operator

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/faults"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/testkit/heirloom"
)

const (
	// TakeoverKind is the step that TakeOver looks for. It does nothing among the faults.
	TakeoverKind = "versions take over a file"

	crashedInTakeover = "a crash during a takeover"
	takeovers         = 8
)

// TakeoverKinds returns the step of that kind.
func TakeoverKinds() []world.Kind {
	return []world.Kind{task(TakeoverKind, 8, 1, 0, 0, func(context.Context, *rand.Rand) {})}
}

// TakeOver takes the plan's steps of that kind, in a cluster that has come back. A group of its own is upgraded several
// times under writes and reads, with and without migrations. In most upgrades, some of its nodes crash.
func (o *Operator) TakeOver() {
	for _, s := range o.w.Plan.Steps {
		if s.Kind != TakeoverKind || len(o.nodes()) < 3 {
			continue
		}
		t := &takingOver{Operator: o, r: s.Rand()}
		t.cl = o.client(t.r)
		t.group = t.cl.Group(world.HeirloomGroup)
		if t.computers = o.createOwn(t.r, t.cl, world.HeirloomGroup, world.HeirloomMachine(1)); t.computers != nil {
			t.play()
		}
		ctx, cancel := context.WithTimeout(context.Background(), commandTime)
		_ = o.finish(ctx, t.r, destroy(world.HeirloomGroup))
		cancel()
		t.cl.Close()
		o.Mend()
	}
}

// takingOver is one such step.
type takingOver struct {
	*Operator
	r            *rand.Rand
	cl           *client.Client
	group        *client.Group
	computers    []*world.Computer // of the voters
	acknowledged atomic.Uint64
}

func (t *takingOver) play() {
	ctx, stop := context.WithCancel(context.Background())
	var users sync.WaitGroup
	users.Go(func() { t.write(ctx) })
	for _, c := range t.computers {
		users.Go(func() { t.read(ctx, c) })
	}
	end := t.w.Steps.Begin()
	for version := 2; version <= 1+takeovers; version++ {
		t.upgrade(world.HeirloomMachine(version))
		time.Sleep(plan.Spread(t.r, 10*time.Millisecond, 2*time.Second))
	}
	end()
	stop()
	users.Wait()
	t.compare()
}

// write sends the numbers in their order, each until it is known to have counted.
func (t *takingOver) write(ctx context.Context) {
	for pause := time.Millisecond; world.Sleep(ctx, pause); {
		next := t.acknowledged.Load() + 1
		got, err := t.group.ProposeWithoutSession(ctx, binary.LittleEndian.AppendUint64(nil, next))
		switch pause = 10 * time.Millisecond; {
		case err != nil:
			pause = 200 * time.Millisecond
		case binary.LittleEndian.Uint64(got.Value) != next:
			t.w.Fail(world.TakeoverLosesNothing, "%d was acknowledged, and then the group is at %d", next-1, binary.LittleEndian.Uint64(got.Value))
			return
		default:
			t.acknowledged.Store(next)
		}
	}
}

func (t *takingOver) read(ctx context.Context, c *world.Computer) {
	there := t.clientOf(c)
	defer there.Close()
	for world.Sleep(ctx, 50*time.Millisecond) {
		if s, ok := stateOfHeirloom(ctx, there); ok && s.Foreign {
			t.w.Fail(world.FileHasOneVersion, "on %s, a version has answered from what the next one has written", c.Name)
		}
	}
}

func stateOfHeirloom(ctx context.Context, cl *client.Client) (s heirloom.State, ok bool) {
	a, err := cl.Group(world.HeirloomGroup).Query(ctx, nil, client.ReadOptions{Consistency: client.Stale})
	return s, err == nil && json.Unmarshal(a.Value, &s) == nil
}

// upgrade tries a version until the group is known to run it. Only in the first try are crashes aimed at the disks.
func (t *takingOver) upgrade(machine string) {
	aimed, disarm := context.WithCancel(context.Background())
	var crashes sync.WaitGroup
	for _, i := range t.r.Perm(len(t.computers))[:plan.OneOf(t.r, 0, 1, 1, 2, 3)] {
		r := rand.New(rand.NewPCG(t.r.Uint64(), 0))
		crashes.Go(func() {
			if release := faults.CrashAtTakeover(aimed, t.w, r, t.computers[i]); release != nil {
				t.w.Count(crashedInTakeover)
				time.Sleep(plan.Spread(r, time.Millisecond, 2*time.Second))
				release()
			}
		})
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*waitingTime)
	defer cancel()
	for {
		err := t.run(ctx, t.r, commandf(func(ctx context.Context, cl *client.Client) error {
			_, err := cl.Group(world.HeirloomGroup).Upgrade(ctx, machine)
			return err
		}, "group upgrade %s --machine %s", world.HeirloomGroup, machine))
		time.Sleep(100 * time.Millisecond) // the followers finish
		disarm()
		if crashes.Wait(); err == nil {
			return
		} else if !world.Sleep(ctx, time.Second) {
			t.w.Fail("it comes back", "group %s does not change to %s: %v", world.HeirloomGroup, machine, err)
			return
		}
	}
}

// compare waits until all replicas have the last version and the last command.
func (t *takingOver) compare() {
	ctx, cancel := context.WithTimeout(context.Background(), waitingTime)
	defer cancel()
	for world.Sleep(ctx, time.Second) {
		if s, _ := status(ctx, t.cl, world.HeirloomGroup); !isLevel(s) {
			continue
		}
		states := map[heirloom.State]int{}
		for _, c := range t.computers {
			there := t.clientOf(c)
			if s, ok := stateOfHeirloom(ctx, there); ok {
				states[s]++
			}
			there.Close()
		}
		for s, replicas := range states {
			if len(states) > 1 || s.Last < t.acknowledged.Load() {
				t.w.Fail(world.TakeoverLosesNothing, "%d was acknowledged, and so many replicas have each state: %+v", t.acknowledged.Load(), states)
				return
			} else if replicas == len(t.computers) {
				return
			}
		}
	}
	t.w.Fail("it comes back", "the replicas of group %s have not all caught up", world.HeirloomGroup)
}

// isLevel reports whether all replicas run, and have applied the leader's whole log.
func isLevel(s *pb.GroupStatusResponse) bool {
	for _, r := range s.GetReplicas() {
		if r.GetMachine().GetState() != "running" || r.GetApplied() != leaderOf(s).GetLast() {
			return false
		}
	}
	return leaderOf(s) != nil
}
