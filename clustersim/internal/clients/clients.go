// Package clients has the users of a simulated cluster, and the checks of what they are told.
//
// Users write and read (user.go), and followers tail, watch and wait (follow.go, events.go). Others
// contend for a lock (locks.go), or put and take jobs (jobs.go). All use the Go client, but those that retry by key (keys.go).
// Each answer is compared with the ledger as soon as it arrives (judge.go).
package clients

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// patience is how long clients may need after the cluster has come back. They may first have to
// notice that a connection is dead.
const patience = 90 * time.Second

// Clients are all users of one run.
type Clients struct {
	w     *world.World
	judge *judge
	mix   mix
	hosts []host

	// Users begin operations until "busy" ends. "life" ends those without a deadline, and the followers.
	busy, life context.Context
	rest, end  context.CancelFunc
	running    sync.WaitGroup
	discovered chan struct{} // closed when "groups" no longer changes
	groups     []*group
}

type host struct {
	name string
	*client.Client
}

// group is the clients of one group's name.
type group struct {
	name      string
	users     sync.WaitGroup
	followers []*follower
	hasJobs   bool
	retrier   *retrier
}

// mix is what the clients of one run are like.
type mix struct {
	pause     time.Duration // of a user between two operations, on average
	reads     int           // of 10 operations
	burstIn   int           // one turn in so many is a burst
	bulk      int           // number of large items in each group
	followers int           // of each group
	// All users are quiet for a while, so that groups rest.
	quietFrom, quietUntil time.Time
}

func drawMix(r *rand.Rand, groups int) mix {
	m := mix{
		pause: plan.Spread(r, 60*time.Millisecond, 600*time.Millisecond) * time.Duration(groups),
		reads: plan.Between(r, 1, 6), burstIn: plan.OneOf(r, 10, 30, 1000), bulk: plan.OneOf(r, 0, 0, 0, 4, 12), followers: plan.OneOf(r, 1, 1, 2, 2, 3, len(ways)),
	}
	switch r.IntN(3) {
	case 0:
		m.quietFrom = time.Now().Add(plan.Between(r, time.Second, plan.Length))
		m.quietUntil = m.quietFrom.Add(plan.Between(r, 3*time.Second, 15*time.Second))
	case 1: // for good, so that no later snapshot helps a replica that is stuck
		m.quietFrom = time.Now().Add(plan.Between(r, plan.Length/4, plan.Length*3/4))
		m.quietUntil = m.quietFrom.Add(plan.Length)
	}
	return m
}

// New returns clients that do nothing yet.
func New(w *world.World) *Clients {
	return &Clients{w: w, judge: newJudge(w), discovered: make(chan struct{})}
}

// Start makes the clients use each group whose creation is announced, until just after the faults.
func (c *Clients) Start() {
	r := plan.Rand(c.w.Plan.Seed, "clients")
	c.mix = drawMix(r, len(c.w.Plan.Setup.Groups))
	for i := range plan.Between(r, 1, 3) {
		name, known := fmt.Sprintf("client%d", i+1), append([]*world.Computer(nil), c.w.Computers...)
		r.Shuffle(len(known), func(a, b int) { known[a], known[b] = known[b], known[a] })
		config := client.Config{SessionWindow: plan.OneOf(r, orderedMax, 0), SessionsMax: plan.OneOf(r, 1, 0)}
		if i%2 == 1 {
			config.Zone = known[0].Zone()
		}
		c.hosts = append(c.hosts, host{name, c.w.NewClient(name, config, known...)})
	}
	c.life, c.end = context.WithCancel(context.Background())
	c.busy, c.rest = context.WithTimeout(c.life, cmp.Or(c.w.Plan.Length, plan.Length)+2*time.Second)
	go c.discover()
}

func (c *Clients) discover() {
	defer close(c.discovered)
	for more := true; more; {
		more = c.busy.Err() == nil
		for _, name := range c.w.Ledger.Groups()[len(c.groups):] {
			c.groups = append(c.groups, c.use(name))
		}
		world.Sleep(c.busy, 250*time.Millisecond)
	}
}

// use starts the users and followers of a group.
func (c *Clients) use(name string) *group {
	g, r := &group{name: name}, plan.Rand(c.w.Plan.Seed, "clients of "+name)
	for i := range plan.Between(r, 2, 3) {
		u := c.newUser(name, r)
		g.users.Go(func() {
			if i == 0 {
				u.writeBulk()
			}
			u.run()
		})
	}
	for _, way := range r.Perm(len(ways))[:c.mix.followers] {
		f := &follower{user: c.newUser(name, r)}
		g.followers = append(g.followers, f)
		c.running.Go(func() { f.run(ways[way]) })
	}
	g.users.Go(c.newUser(name, r).tour)
	g.retrier = &retrier{user: c.newUser(name, r)}
	if slices.ContainsFunc(c.w.Plan.Steps, func(s plan.Step) bool { return s.Kind == KeysKind }) {
		g.users.Go(g.retrier.run)
	}
	c.useSessions(g, plan.Rand(c.w.Plan.Seed, "callers of "+name))
	return g
}

// useSessions starts the users whose sessions have a timeout. Most groups have none, so that they can rest.
func (c *Clients) useSessions(g *group, r *rand.Rand) {
	crowded := slices.ContainsFunc(c.w.Plan.Setup.Groups, func(p plan.Group) bool { return p.Name == g.name && p.Sessions != 0 })
	if crowded && c.w.Plan.Setup.Tokens { // they would leave too little room for the check in rivals.lost
		return
	}
	if r.IntN(3) == 0 {
		lock := &contest{}
		for range plan.Between(r, 2, 3) {
			u := c.newUser(g.name, r)
			g.users.Go(func() { u.contend(lock) })
		}
	}
	if g.hasJobs = r.IntN(3) == 0; g.hasJobs {
		crew, producer := &crew{putting: notify.New()}, c.newUser(g.name, r)
		g.users.Go(func() { producer.produce(crew) })
		for range plan.Between(r, 1, 2) {
			u := c.newUser(g.name, r)
			c.running.Go(func() { u.work(crew) })
		}
	}
}

func (c *Clients) newUser(group string, r *rand.Rand) *user {
	h := plan.OneOf(r, c.hosts...)
	return &user{Clients: c, host: h.name, group: h.Group(group), r: rand.New(rand.NewPCG(r.Uint64(), 0)), revisions: map[string]uint64{}}
}

// Stop is called when the cluster has come back. It checks that every operation ends, that each group
// serves and has everything, and that every follower gets to the end.
func (c *Clients) Stop() {
	c.rest()
	<-c.discovered
	if c.w.IsReplaced.Load() {
		c.restart()
	}
	var finishing sync.WaitGroup
	for _, g := range c.groups {
		finishing.Go(func() { c.finish(g) })
	}
	finishing.Wait()
	c.end()
	for _, h := range c.hosts {
		c.running.Go(func() { _ = h.Close() })
	}
	c.running.Wait()
}

// restart ends all users, and gives each host a new client. The running ones stay with the former cluster.
func (c *Clients) restart() {
	c.end()
	for _, g := range c.groups {
		g.users.Wait()
	}
	c.running.Wait()
	c.life, c.end = context.WithCancel(context.Background())
	for i, h := range c.hosts {
		_ = h.Close()
		c.hosts[i].Client = c.w.NewClient(h.name, client.Config{}, c.w.Computers...)
	}
	for _, g := range c.groups {
		g.followers, g.hasJobs = nil, false
		g.retrier = &retrier{user: c.newUser(g.name, plan.Rand(c.w.Plan.Seed, "restarted user"))}
	}
}

func (c *Clients) finish(g *group) {
	ctx, cancel := context.WithTimeout(c.life, patience)
	defer cancel()
	fail := func(check, format string, args ...any) {
		c.w.Fail(check, "%s, %s after the cluster has come back: %s", g.name, patience, fmt.Sprintf(format, args...))
	}
	idle := make(chan struct{})
	c.running.Go(func() { g.users.Wait(); close(idle) })
	select {
	case <-idle:
	case <-ctx.Done():
		fail(checkEnds, "%s has not ended", c.judge.unanswered(g.name))
		return
	}
	g.retrier.repeatSome()
	u := c.newUser(g.name, plan.Rand(c.w.Plan.Seed, "last user"))
	since := time.Now()
	last, err := u.readAll(ctx)
	if err != nil && client.CodeOf(err) != client.ErrNoSuchGroup.Code {
		fail(checkEnds, "the last write and read fail: %v", err)
		return
	}
	for _, f := range g.followers {
		for pause := 100 * time.Millisecond; !f.hasReached(last, since); pause *= 2 {
			if !world.Sleep(ctx, min(pause, 5*time.Second)) {
				fail(checkReaches, "%s, but the group is at %s", f, text(last))
				return
			}
			if err == nil { // a follower that has just begun anew waits for the next command
				_, _ = u.write(ctx, u.put(watchedKey, 0), u.group.Propose)
			}
		}
	}
	if g.hasJobs && err == nil && c.w.Plan.Setup.Level == 0 { // a cluster may stay at a level without callers
		c.awaitJobs(ctx, g.name, last.History)
	}
}

// Check checks what could not be checked during the run: a command may be executed long after its
// sender has given up.
func (c *Clients) Check() { c.judge.allExecutions() }
