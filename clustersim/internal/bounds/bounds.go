// Package bounds checks that the nodes hold no more than their groups need when a run is over, and
// nothing once they have stopped.
package bounds

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/world"
)

// The names of the checks.
const (
	Goroutines  = "goroutines are bounded"
	Connections = "connections are bounded"
	OpenFiles   = "open files are bounded"
	Queues      = "queues run empty"
	Files       = "files are bounded"
	OneEra      = "a group ends in one era"
	Stops       = "a node stops when it is told to"
	LeavesNone  = "a node that has stopped leaves nothing"
)

// patience is longer than TCP's keep-alive and the product's limits for idle connections.
const patience = 3 * time.Minute

// A node is a running agent, with what it has to do.
type node struct {
	*world.Process
	replicas int // its own
	partners int // the other replicas of its groups
	others   int // the other computers
}

// A measure returns what a node has too much of, or "".
type measure struct {
	check  string
	excess func(*node, *look) string
}

var measures = []measure{
	{Goroutines, goroutines}, {Connections, connections}, {OpenFiles, openFiles}, {Queues, queues}, {Files, files}, {OneEra, otherEras},
}

// look has what is the same for all nodes.
type look struct {
	goroutines func() map[string][]world.Goroutines
	ledger     *ledger.Ledger
}

// Check is called when the cluster has come back and the clients have gone. Each measure of each node
// must be within its bound at some moment: a node is never quite idle.
func Check(w *world.World) {
	type open struct {
		measure
		*world.Process
	}
	var todo []open
	for _, p := range running(w) {
		for _, m := range measures {
			todo = append(todo, open{m, p})
		}
	}
	var check, wrong string
	time.Sleep(2 * w.Plan.Setup.Delay) // until the nodes have heard that the clients have gone
	within(patience, func() bool {
		l := &look{goroutines: sync.OnceValue(world.AllGoroutines), ledger: w.Ledger}
		todo = slices.DeleteFunc(todo, func(o open) bool {
			if !o.Alive() {
				return true
			}
			excess := o.excess(describe(w, o.Process), l)
			if excess != "" {
				check, wrong = o.check, fmt.Sprintf("%s has %s", o.Process, excess)
			}
			return excess == ""
		})
		return len(todo) == 0
	})
	if len(todo) > 0 {
		w.Fail(check, "%v after the clients have gone, %s", patience, wrong)
	}
}

// within asks less and less often, until the answer is yes or the time is over.
func within(limit time.Duration, holds func() bool) bool {
	end := time.Now().Add(limit)
	for pause := 37 * time.Millisecond; !holds(); pause = min(2*pause, limit/8+time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
		time.Sleep(pause)
	}
	return true
}

func running(w *world.World) (all []*world.Process) {
	for _, c := range w.Computers {
		if p, _ := c.Running(); p != nil {
			all = append(all, p)
		}
	}
	return all
}

func describe(w *world.World, p *world.Process) *node {
	groups := p.Agent().Node().Self().Groups
	n := &node{Process: p, replicas: len(groups), others: len(w.Computers) - 1}
	for _, other := range running(w) {
		for _, group := range other.Agent().Node().Self().Groups {
			if other != p && slices.Contains(groups, group) {
				n.partners++
			}
		}
	}
	return n
}

// The bounds below are at least twice the most that was seen in runs of the shipped engines.

func goroutines(n *node, l *look) string {
	all := l.goroutines()[n.String()]
	if limit := 60 + 40*n.replicas + 20*n.partners + 30*n.others; total(all) > limit {
		return fmt.Sprintf("%s; %s need at most %d", listed(all), n.work(), limit)
	}
	return ""
}

func (n *node) work() string {
	return fmt.Sprintf("%d replicas with %d others in their groups", n.replicas, n.partners)
}

func total(all []world.Goroutines) (n int) {
	for _, g := range all {
		n += g.Count
	}
	return n
}

func listed(all []world.Goroutines) string {
	return fmt.Sprintf("%d goroutines, of which %d began in %s", total(all), all[0].Count, all[0].Began)
}

func connections(n *node, _ *look) string {
	open := n.Net().Sockets()
	for _, s := range open {
		if s.Local == n.Computer.ClientAddr() && s.Remote != "" {
			return fmt.Sprintf("the connection of a client, %s", s)
		}
	}
	if limit := 10 + 10*n.partners + 12*n.others; len(open) > limit {
		return fmt.Sprintf("%d sockets; %s need at most %d: %v", len(open), n.work(), limit, open)
	}
	return ""
}

func queues(n *node, _ *look) string {
	for _, s := range n.Net().Sockets() {
		if s.Queued > unreadMax {
			return fmt.Sprintf("%d unread bytes on %s", s.Queued, s)
		}
	}
	metrics := n.Metrics()
	for _, gauge := range []string{"proposals_waiting", "apply_backlog_entries", "vsr_journal_queued_bytes", "client_streams", "client_budget_used_ratio", "peer_handshakes"} {
		if v := metrics["diarchy_"+gauge]; v != 0 {
			return fmt.Sprintf("diarchy_%s = %v", gauge, v)
		}
	}
	return ""
}

// unreadMax leaves room for heartbeats on their way, and for a peer's last words on a connection that
// waits in a pool.
const unreadMax = 16 << 10
