package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

// A fault of links is a place, which says what links it hits, and a harm.
func links() []world.Kind {
	const ms, s = time.Millisecond, time.Second
	between := anyOf(aNode, aLeader, twoSides, twoNodes)
	anywhere := anyOf(between, between, clientsOfNode, everywhere)
	return []world.Kind{
		link("node cut off", 5, 3, 100*ms, 25*s, anyOf(aNode, aWholeComputer), cut),
		link("leader cut off", 5, 4, 100*ms, 15*s, aLeader, cut),
		link("partition", 6, 3, 100*ms, 20*s, twoSides, cut),
		link("bridge", 10, 2, s, 25*s, twoNodes, cut),
		link("one-way cut", 8, 3, 100*ms, 20*s, anyOf(between, clientsOfNode), cutOneWay),
		link("gossip cut", 10, 2, s, 30*s, between, cutPort("gossip", world.GossipPort)),
		link("peer port cut", 10, 2, s, 20*s, between, cutPort("the peer port", world.PeerPort)),
		link("clients cut off", 10, 3, 100*ms, 15*s, clientsOfNode, cut),
		link("delay", 8, 3, 500*ms, 20*s, anywhere, delay),
		link("loss", 8, 2, 500*ms, 20*s, anywhere, lose),
		link("duplicates", 12, 1, 5*s, 30*s, everywhere, duplicate),
		link("slow link", 8, 2, 2*s, 30*s, anyOf(between, clientsOfNode), slowDown),
		link("broken connections", 4, 3, 200*ms, 15*s, anyOf(anywhere, clientsOfNode), breakConnections),
		{Kind: plan.Kind{Name: "flapping link", OneIn: 10, Most: 2, Shortest: 2 * s, Longest: 20 * s}, Do: flap(between)},
		{Kind: plan.Kind{Name: "reset", OneIn: 6, Most: 8}, Do: reset},
		{Kind: plan.Kind{Name: "lasting slow link", OneIn: 8, Most: 1, Shortest: 2 * plan.Length, Longest: 2 * plan.Length}, Do: lastingSlowLink},
	}
}

const brokeInWrite = "a connection breaks in a write"

func linkCounters() []string { return []string{brokeInWrite, caughtUp} }

// A place chooses links, and names them.
type place func(w *world.World, r *rand.Rand) (memnet.Fault, string)

// A harm says what happens to the links, and names it.
type harm func(f *memnet.Fault, r *rand.Rand) string

func link(name string, oneIn, most int, shortest, longest time.Duration, where place, what harm) world.Kind {
	do := func(ctx context.Context, w *world.World, r *rand.Rand) {
		f, links := where(w, r)
		if hasNoLinks(f) {
			return
		}
		how, broken := what(&f, r), w.Net.Broken()
		w.Say("fault", "%s: %s", links, how)
		undo := w.Net.Inject(f)
		<-ctx.Done()
		undo()
		time.Sleep(w.Net.InFlight())
		w.Say("fault", "%s: the end of %q", links, name)
		if f.Break > 0 && w.Net.Broken() > broken {
			w.Count(brokeInWrite)
		}
	}
	return world.Kind{Kind: plan.Kind{Name: name, OneIn: oneIn, Most: most, Shortest: shortest, Longest: longest}, Do: do}
}

func hasNoLinks(f memnet.Fault) bool {
	return f.From != nil && len(f.From) == 0 || f.To != nil && len(f.To) == 0
}

func flap(where place) func(context.Context, *world.World, *rand.Rand) {
	return func(ctx context.Context, w *world.World, r *rand.Rand) {
		f, links := where(w, r)
		if hasNoLinks(f) {
			return
		}
		f.Cut = true
		longest := plan.Spread(r, 200*time.Millisecond, 3*time.Second)
		w.Say("fault", "%s: down and up, for up to %v each", links, longest.Round(time.Millisecond))
		for ctx.Err() == nil {
			undo := w.Net.Inject(f)
			world.Sleep(ctx, plan.Between(r, longest/4, longest))
			undo()
			world.Sleep(ctx, plan.Between(r, longest/4, longest))
		}
		w.Say("fault", "%s: up for good", links)
	}
}

func reset(_ context.Context, w *world.World, r *rand.Rand) {
	f, links := anyOf(aNode, aLeader, twoNodes, clientsOfNode)(w, r)
	if hasNoLinks(f) {
		return
	}
	w.Say("fault", "%s: all connections are reset", links)
	for _, a := range f.From {
		for _, b := range f.To {
			w.Net.Reset(a, b)
		}
	}
}

// The places.

func anyOf(places ...place) place {
	return func(w *world.World, r *rand.Rand) (memnet.Fault, string) { return plan.OneOf(r, places...)(w, r) }
}

func everywhere(*world.World, *rand.Rand) (memnet.Fault, string) { return memnet.Fault{}, "all links" }

func aWholeComputer(w *world.World, r *rand.Rand) (memnet.Fault, string) {
	c := shuffled(w, r)[0]
	return memnet.Fault{From: []string{c.Host}}, fmt.Sprintf("between %s and everybody", c.Name)
}

// aNode and aLeader leave the node its clients, who then talk to a node that is out of date.
func aNode(w *world.World, r *rand.Rand) (memnet.Fault, string) { return apart(w, shuffled(w, r)[:1]) }

func aLeader(w *world.World, r *rand.Rand) (memnet.Fault, string) {
	return apart(w, []*world.Computer{anyLeader(w, r)})
}

func twoSides(w *world.World, r *rand.Rand) (memnet.Fault, string) {
	nodes := shuffled(w, r)
	return apart(w, nodes[:max(1, plan.Between(r, len(nodes)/2, (len(nodes)+1)/2))])
}

// twoNodes leaves the other nodes as a bridge.
func twoNodes(w *world.World, r *rand.Rand) (memnet.Fault, string) {
	a := anyLeader(w, r)
	others := slices.DeleteFunc(shuffled(w, r), func(c *world.Computer) bool { return c == a })
	return sides([]*world.Computer{a}, others[:min(1, len(others))])
}

func clientsOfNode(w *world.World, r *rand.Rand) (memnet.Fault, string) {
	c, clients := anyLeader(w, r), []string{"operator"}
	for i := range 16 {
		clients = append(clients, fmt.Sprintf("client%d", i+1))
	}
	return memnet.Fault{From: []string{c.Host}, To: clients}, fmt.Sprintf("between %s and the clients", c.Name)
}

// apart returns the links between some computers and all others.
func apart(w *world.World, some []*world.Computer) (memnet.Fault, string) {
	return sides(some, slices.DeleteFunc(slices.Clone(w.Computers), func(c *world.Computer) bool { return slices.Contains(some, c) }))
}

func sides(a, b []*world.Computer) (memnet.Fault, string) {
	list := func(side []*world.Computer) ([]string, string) {
		hosts, names := []string{}, []string{}
		for _, c := range side {
			hosts, names = append(hosts, c.Host), append(names, c.Name)
		}
		return hosts, strings.Join(names, ",")
	}
	from, these := list(a)
	to, those := list(b)
	return memnet.Fault{From: from, To: to}, fmt.Sprintf("between %s and %s", these, those)
}

// shuffled returns the computers that should run a node, or all if none should.
func shuffled(w *world.World, r *rand.Rand) []*world.Computer {
	all := slices.Clone(w.Computers)
	r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if nodes := slices.DeleteFunc(slices.Clone(all), func(c *world.Computer) bool { return !c.Enabled() }); len(nodes) > 0 {
		return nodes
	}
	return all
}

// The harms.

func cut(f *memnet.Fault, _ *rand.Rand) string {
	f.Cut = true
	return "cut"
}

func cutOneWay(f *memnet.Fault, r *rand.Rand) string {
	f.Cut = true
	return "cut" + oneWay(f, r)
}

func oneWay(f *memnet.Fault, r *rand.Rand) string {
	f.OneWay = true
	if r.IntN(2) == 0 {
		return ", only from the former"
	}
	f.From, f.To = f.To, f.From
	return ", only to the former"
}

func cutPort(name, port string) harm {
	return func(f *memnet.Fault, _ *rand.Rand) string {
		f.Cut, f.Port = true, port
		return "only " + name + " is cut"
	}
}

func delay(f *memnet.Fault, r *rand.Rand) string {
	f.Delay = plan.Spread(r, 5*time.Millisecond, time.Second).Round(time.Millisecond)
	f.Jitter = f.Delay * plan.OneOf[time.Duration](r, 0, 1, 2)
	return fmt.Sprintf("a delay of %v, and up to %v more", f.Delay, f.Jitter)
}

func lose(f *memnet.Fault, r *rand.Rand) string {
	percent := plan.Spread(r, 1, 30)
	f.Loss = float64(percent) / 100
	return fmt.Sprintf("%d%% of the packets are lost", percent)
}

func duplicate(f *memnet.Fault, r *rand.Rand) string {
	f.Duplicate, f.Reorder, f.ReorderBy = 0.3, 0.02, plan.Spread(r, time.Millisecond, 500*time.Millisecond).Round(time.Millisecond)
	return fmt.Sprintf("packets come twice, and some %v late", f.ReorderBy)
}

func slowDown(f *memnet.Fault, r *rand.Rand) string {
	f.Bandwidth = plan.Spread(r, 4, 400) * 1000
	return fmt.Sprintf("%d kB a second", f.Bandwidth/1000)
}

// breakConnections often hits one direction alone. If that is the way back, a request is executed
// and its answer is lost.
func breakConnections(f *memnet.Fault, r *rand.Rand) string {
	oneIn := plan.Spread(r, 3, 100)
	f.Break = 1 / float64(oneIn)
	how := fmt.Sprintf("one write in %d breaks its connection", oneIn)
	if f.From != nil && r.IntN(2) == 0 {
		how += oneWay(f, r)
	}
	return how
}
