// Package progress checks that a group commits although its faults never end. It freezes them at some moment, and heals
// only a core: enough nodes for a majority of that group. All others stay dead, frozen or cut off. The core need not have a
// majority of the catalogue.
//
// Read this file first. core.go says which nodes the core needs.
package progress

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/faults"
	"github.com/diarchy/diarchy/clustersim/internal/operator"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

const (
	// Kind is the step that Check takes.
	Kind = "progress without healing"
	// MajorityCommits is its check.
	MajorityCommits = "a healthy majority commits"

	// The counters.
	frozenDuring = "the faults are frozen during " // and the name of a moment
	coreGrows    = "a change of members needs another node healed"

	// commitWithin is generous: a leader waits 30 s before it calls a switch off, and a node as long before it opens a replica again.
	commitWithin = 90 * time.Second
	// momentWithin limits the wait for a moment. It never comes if the engine is partial, or a fault prevents it.
	momentWithin = 10 * time.Second
	// lookEvery is shorter than a change of members.
	lookEvery = 2 * time.Millisecond
)

// Kinds returns the step of that kind.
func Kinds() []world.Kind {
	return []world.Kind{{Kind: plan.Kind{Name: Kind, OneIn: 10, Most: 6}, Do: func(context.Context, *world.World, *rand.Rand) {}}}
}

// Counters returns the names of what it counts.
func Counters() []string {
	names := []string{coreGrows}
	for _, m := range moments {
		names = append(names, frozenDuring+m.name)
	}
	return names
}

// moments are those at which the faults are frozen.
var moments = []struct {
	name string
	// reach brings it about, and reports whether it has come. What it begins goes on until ctx ends.
	reach func(s *standstill, ctx context.Context) bool
}{
	{"a snapshot's transfer", (*standstill).inSnapshot},
	{"a change of members", (*standstill).inChange},
	{"a handover", (*standstill).inHandover},
	{"a switch of engines", (*standstill).inSwitch},
	{"other faults", (*standstill).inStorm},
}

// A standstill is one step of Kind.
type standstill struct {
	w       *world.World
	r       *rand.Rand
	group   *operator.Group
	members *memberships
	// laggard is a follower that may miss what happens, and leader the group's first leader.
	laggard, leader *world.Computer

	tasks  sync.WaitGroup // of the operator
	faults []func()       // each ends a fault from before the moment
}

// Check takes the plan's steps of that kind, when the clients have gone.
func Check(w *world.World, o *operator.Operator) {
	for _, step := range w.Plan.Steps {
		if step.Kind != Kind {
			continue
		}
		r := step.Rand()
		group := operator.PickGroup(o, r)
		if group == nil {
			return
		}
		s := &standstill{w: w, r: r, group: group}
		s.take()
		o.Mend()
	}
}

func (s *standstill) take() {
	defer s.w.Steps.Begin()()
	ctx, cancel := context.WithCancel(context.Background())
	defer s.tasks.Wait()
	defer cancel()
	s.members, s.leader = newMemberships(s.w, s.group.Name()), s.group.Leader()
	s.laggard = plan.OneOf(s.r, slices.DeleteFunc(s.group.Voters(), func(c *world.Computer) bool { return c == s.leader })...)
	s.members.look()
	s.tasks.Go(func() {
		for world.Sleep(ctx, lookEvery) {
			s.members.look()
		}
	})
	m := moments[plan.OneOf(s.r, 0, 0, 1, 1, 1, 2, 3, 3, 4)] // those with more stages more often
	if m.reach(s, ctx) {
		s.w.Count(frozenDuring + m.name)
	}
	s.w.Say("fault", "the faults are frozen, aimed at %s of %s", m.name, s.group.Name())
	s.freeze(ctx)
}

// within reports whether something happens in time.
func within(ctx context.Context, limit, every time.Duration, happened func() bool) bool {
	for began := time.Now(); !happened(); {
		if time.Since(began) > limit || !world.Sleep(ctx, every) {
			return false
		}
	}
	return true
}

// linger waits for up to so many round trips with a sync.
func (s *standstill) linger(rounds time.Duration) {
	round := 2*s.w.Plan.Setup.Delay + s.w.Plan.Setup.Sync
	time.Sleep(plan.Spread(s.r, round/4, rounds*round))
}

// begin starts a task of the operator.
func (s *standstill) begin(do func(r *rand.Rand)) {
	own := plan.Rand(s.r.Uint64(), "task")
	s.tasks.Go(func() { do(own) })
}

// killLaggard keeps that node down until the result is called, or the faults are frozen.
func (s *standstill) killLaggard() (release func()) {
	s.w.Say("fault", "%s is killed", s.laggard.Name)
	release = s.laggard.Hold()
	s.laggard.Kill()
	s.faults = append(s.faults, release)
	return release
}

// inSnapshot lets the laggard miss some snapshots, and return behind a slow link.
func (s *standstill) inSnapshot(ctx context.Context) bool {
	name, cl := s.group.Name(), s.w.NewClient("operator", client.Config{}, s.leader)
	defer cl.Close()
	before, _ := s.laggard.Replica(name)
	release := s.killLaggard()
	limited, cancel := context.WithTimeout(ctx, momentWithin)
	defer cancel()
	for i := range 24 { // more than a connection can buffer, and than most logs keep
		_, _ = cl.Group(name).ProposeWithoutSession(limited, kv.Put(fmt.Sprint("ballast/", i), make([]byte, 10_000), 0))
		if i%8 == 7 {
			s.group.TakeSnapshot(limited, s.r)
		}
	}
	const bandwidth = 200_000
	s.w.Say("fault", "%s may start again; each link to it has %d kB a second", s.laggard.Name, bandwidth/1000)
	s.faults = append(s.faults, s.w.Net.Inject(memnet.Fault{To: []string{s.laggard.Host}, OneWay: true, Quality: memnet.Quality{Bandwidth: bandwidth}}))
	release()
	enough := s.w.Net.Carried(s.laggard.Host) + plan.Between(s.r, 20_000, 200_000)
	sent := within(ctx, momentWithin, lookEvery, func() bool { return s.w.Net.Carried(s.laggard.Host) > enough })
	ahead, _ := s.leader.Replica(name)
	return sent && ahead.First > before.Last+1
}

// inChange waits for one of the memberships that a move goes through, or for its end.
func (s *standstill) inChange(ctx context.Context) bool {
	limited, cancel := context.WithTimeout(ctx, momentWithin)
	defer cancel()
	s.group.FindSpare(limited, s.r)
	if s.r.IntN(4) != 0 {
		s.killLaggard()
	}
	before, ended := s.members.look(), make(chan struct{})
	s.begin(func(r *rand.Rand) {
		defer close(ended)
		s.group.ChangeMembers(ctx, r)
	})
	wanted := before + plan.Between(s.r, 1, 6) // a replacement has three
	within(ctx, momentWithin, lookEvery, func() bool {
		select {
		case <-ended:
			return true
		default:
			return s.members.look() >= wanted
		}
	})
	s.linger(8)
	return s.members.look() > before
}

func (s *standstill) inHandover(ctx context.Context) bool {
	if s.r.IntN(3) == 0 {
		s.killLaggard()
	}
	s.begin(func(r *rand.Rand) { s.group.Transfer(ctx, r) })
	s.linger(16)
	return true
}

// inSwitch waits for a stage of a switch. The laggard may miss what follows.
func (s *standstill) inSwitch(ctx context.Context) bool {
	limited, cancel := context.WithTimeout(ctx, momentWithin)
	defer cancel()
	s.begin(func(r *rand.Rand) { s.group.Switch(ctx, r) })
	reached := faults.AwaitSwitch(limited, s.w, s.r, s.group.Name())
	if s.linger(16); s.r.IntN(2) == 0 {
		s.killLaggard()
		s.linger(200)
	}
	return reached
}

// inStorm lets faults of processes and links strike a group that is written to.
func (s *standstill) inStorm(ctx context.Context) bool {
	const lasts = 4 * time.Second
	s.begin(func(*rand.Rand) {
		cl := s.w.NewClient("operator", client.Config{}, s.group.Voters()...)
		defer cl.Close()
		for began := time.Now(); time.Since(began) < lasts && world.Sleep(ctx, 50*time.Millisecond); {
			_ = s.group.Write(ctx, cl, time.Second)
		}
	})
	for range plan.Between(s.r, 1, 5) {
		k, at, own := plan.OneOf(s.r, faults.Passing()...), plan.Between(s.r, 0, lasts/2), plan.Rand(s.r.Uint64(), "fault")
		s.faults = append(s.faults, notify.Go(ctx, func(ctx context.Context) {
			if world.Sleep(ctx, at) {
				k.Do(ctx, s.w, own)
			}
		}))
	}
	time.Sleep(plan.Between(s.r, 0, lasts))
	return true
}

// candidates returns all nodes, in the order in which the core takes them. Mostly the core is the hardest one: it has
// the laggard and the new members, and lacks the leader.
func (s *standstill) candidates() []*world.Computer {
	all := slices.DeleteFunc(slices.Clone(s.w.Computers), func(c *world.Computer) bool { return !c.Enabled() })
	s.r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if s.r.IntN(4) == 0 {
		return all
	}
	rank := func(c *world.Computer) int {
		switch {
		case c == s.laggard || !s.group.HasMember(c):
			return -1
		case c == s.leader:
			return 1
		}
		return 0
	}
	slices.SortStableFunc(all, func(a, b *world.Computer) int { return rank(a) - rank(b) })
	return all
}

// freeze heals the core, strands all other nodes, and checks that the group commits.
func (s *standstill) freeze(ctx context.Context) {
	s.members.look()
	candidates := s.candidates()
	core, heal := s.members.complete(nil, candidates), map[*world.Computer]func(){}
	for _, c := range candidates {
		if !slices.Contains(core, c) {
			heal[c] = s.strand(c)
			defer heal[c]()
		}
	}
	for _, end := range s.faults {
		end()
	}
	s.w.Say("fault", "only %s are healthy", namesOf(core))
	commits := func() bool {
		cl := s.w.NewClient("writer", client.Config{}, core...)
		defer cl.Close()
		err := s.group.Write(ctx, cl, 2*time.Second)
		// A change that was under way, or replace_after, may have given a vote to a stranded node.
		grown := s.members.complete(core, candidates)
		for _, c := range grown[len(core):] {
			s.w.Say("fault", "%s is healed too, since the members have changed", c.Name)
			s.w.Count(coreGrows)
			heal[c]()
		}
		core = grown
		return err == nil
	}
	// The first write may come before the group has noticed anything, and before a switch or a move goes on.
	for _, after := range []time.Duration{0, plan.Spread(s.r, 2*time.Second, 40*time.Second)} {
		if time.Sleep(after); !within(ctx, commitWithin, time.Second, commits) {
			s.w.Fail(MajorityCommits, "%s has taken no write for %v, although %s are healthy", s.group.Name(), commitWithin, namesOf(core))
			select {} // the run ends here, so that its file shows the state without healing
		}
	}
	s.w.Say("fault", "all nodes are healed")
}

// strand takes a node from the cluster until the result is called.
func (s *standstill) strand(c *world.Computer) (heal func()) {
	release, undo, host := c.Hold(), func() {}, []string{c.Host}
	var fate string
	switch s.r.IntN(10) {
	case 0:
		fate = "is killed"
		c.Kill()
	case 1:
		fate = "loses its power"
		c.PowerCut()
	case 2:
		fate, undo = "is cut off", s.w.Net.Inject(memnet.Fault{From: host, Cut: true})
	case 3:
		fate, undo = "can only receive", s.w.Net.Inject(memnet.Fault{From: host, Cut: true, OneWay: true})
	case 4:
		fate, undo = "can only send", s.w.Net.Inject(memnet.Fault{To: host, Cut: true, OneWay: true})
	default:
		fate, undo = "freezes", c.Freeze()
	}
	s.w.Say("fault", "%s %s, and stays so", c.Name, fate)
	return sync.OnceFunc(func() { undo(); release() })
}

func namesOf(computers []*world.Computer) string {
	var names []string
	for _, c := range computers {
		names = append(names, c.Name)
	}
	return strings.Join(names, ", ")
}
