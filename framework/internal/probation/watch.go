package probation

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/health"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Config is what a Watch needs of its node.
type Config struct {
	// These are the fields of framework.NodeConfig with the same names.
	ID   engine.NodeID
	Tick time.Duration
	Now  func() time.Time

	Views  *view.Latest
	Gossip *gossip.Listener
	// Led returns the replicas that lead their groups, with or without those that are quiet.
	Led func(quietToo bool) map[engine.UUID]*replica.Group
}

// Watch keeps one node's records of outages. It is safe for concurrent use.
type Watch struct {
	cfg  Config
	book *book
}

// New returns a watch that sees no outage itself until it runs.
func New(c Config) *Watch { return &Watch{cfg: c, book: newBook()} }

// Left returns how much longer a node is on probation, or 0.
func (w *Watch) Left(id engine.NodeID) time.Duration { return w.book.probation(id, time.Now()) }

// Hears reports whether a node is a voter from which one of this node's leaders hears.
func (w *Watch) Hears(id engine.NodeID) bool { return w.book.hears(id, time.Now()) }

// NoteOwn adds to this node's own record.
func (w *Watch) NoteOwn(o health.Outages) { w.book.note(w.cfg.ID, o) }

// Report is NodeInfo.Outages.
func (w *Watch) Report() []service.Outages { return w.book.report(time.Now()) }

// Learn merges the records in another node's status. Their ages count from the time of the question, so that
// a record does not get younger by being passed on.
func (w *Watch) Learn(info *service.NodeInfo, asked time.Time) {
	for _, r := range info.Outages {
		if w.isMember(r.Node) {
			w.book.note(r.Node, health.ReadOutages(r, asked))
		}
	}
}

func (w *Watch) isMember(id engine.NodeID) bool { return w.cfg.Views.Get().Nodes[id] != nil }

// Run looks at this node's leaders every tick, until ctx ends. Of the quiet groups it mostly needs only one for each
// other node, so that idle groups cost next to nothing.
func (w *Watch) Run(ctx context.Context) {
	tick := time.NewTicker(min(w.cfg.Tick, time.Second))
	defer tick.Stop()
	var s sighting
	news := w.hearGossip()
	for round := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-news:
			news = w.hearGossip()
		case <-tick.C:
			s = w.look(s, round%peercalls.QuietPolls == 0)
			w.book.observe(time.Now(), s)
			w.book.sweep(w.isMember)
			round++
		}
	}
}

func (w *Watch) hearGossip() (next <-chan struct{}) {
	next = w.cfg.Gossip.Changed()
	w.book.hearGossip(time.Now(), w.cfg.Gossip.Members())
	return next
}

func (w *Watch) look(before sighting, quietToo bool) sighting {
	s, groups := newSighting(), map[*replica.Group]bool{}
	for _, g := range before.through {
		groups[g] = true
	}
	for _, g := range w.cfg.Led(quietToo) {
		groups[g] = true
	}
	for g := range groups {
		status := g.EngineStatus()
		if !s.addContacts(time.Now(), &status, g) || g.Quiet() { // a new leader is not quiet
			continue
		}
		if changes := g.Status().Leaderships; len(changes) > 0 {
			s.addChange(time.Now(), w.cfg.Now(), changes[len(changes)-1], w.cfg.ID)
		}
	}
	return s
}

// A sighting is what a node's leaders see of the other voters at one moment.
type sighting struct {
	contacts map[engine.NodeID]time.Time      // the latest in any group; zero if there has been none
	through  map[engine.NodeID]*replica.Group // that group
	lost     map[engine.NodeID]span           // the voters from which this node has just won a leadership
}

type span struct{ began, ended time.Time }

func newSighting() sighting {
	return sighting{map[engine.NodeID]time.Time{}, map[engine.NodeID]*replica.Group{}, map[engine.NodeID]span{}}
}

func (s sighting) covers(id engine.NodeID) bool {
	_, ok := s.contacts[id]
	return ok
}

// quorumWithin is less than health.SilenceMax, so a leader that is cut off misses its quorum before it misses a voter.
const quorumWithin = 2 * time.Second

// addContacts adds a group's voters, and reports whether the status is that of a leader that hears a quorum.
func (s sighting) addContacts(now time.Time, status *engine.Status, g *replica.Group) bool {
	var voters []engine.PeerProgress
	heard := 1
	for _, p := range status.Peers {
		if m, ok := status.Membership.Find(p.Node); ok && m.Suffrage == engine.Voter {
			voters = append(voters, p)
			if now.Sub(p.Contact) <= quorumWithin {
				heard++
			}
		}
	}
	if status.Role != engine.RoleLeader || 2*heard <= status.Membership.Voters() {
		return false
	}
	for _, p := range voters {
		if !s.covers(p.Node) || p.Contact.After(s.contacts[p.Node]) {
			s.contacts[p.Node], s.through[p.Node] = p.Contact, g
		}
	}
	return true
}

// addChange adds a recent change of leader if the former leader has failed. So a crash counts even if the node is
// back at once. The change has its time from the node's clock, which may differ from "now".
func (s sighting) addChange(now, clock time.Time, c service.Leadership, self engine.NodeID) {
	age := clock.Sub(c.At)
	if c.Leader == self && c.Before != "" && c.Before != self && !c.Handed && age >= 0 && age <= health.SilenceMax {
		s.lost[c.Before] = span{now.Add(-age - c.Gap), now.Add(-age)}
	}
}
