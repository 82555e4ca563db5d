package progress

import (
	"cmp"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/framework/engine"
)

// memberships has all that the engines of a group have reported. From these follows the core: the nodes that must be live for
// the group to commit. It is safe for concurrent use.
//
// The core needs a majority of the newest membership that one of its own processes knows to be committed, and of every
// later one. An earlier one does not count, even if a node of the core has no other. Each era has its own memberships.
type memberships struct {
	w     *world.World
	group string

	mu        sync.Mutex
	seen      []world.EngineView // one for each membership
	committed map[knower]uint64  // the newest ID
	ids       map[*world.Computer]engine.NodeID
}

// A knower is a process in one era. A restart may forget what is committed.
type knower struct {
	process *world.Process
	dir     string
}

func newMemberships(w *world.World, group string) *memberships {
	return &memberships{w: w, group: group, committed: map[knower]uint64{}, ids: map[*world.Computer]engine.NodeID{}}
}

// look asks every engine once. It returns how many memberships it has seen so far.
func (m *memberships) look() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.w.Computers {
		p := c.Process()
		if p == nil {
			continue
		}
		for _, v := range p.EngineViews(m.group) {
			m.ids[c] = v.Self
			if k := (knower{p, v.Dir}); v.Committed {
				m.committed[k] = max(m.committed[k], v.ID)
			}
			same := func(s world.EngineView) bool {
				return s.Dir == v.Dir && s.ID == v.ID && slices.Equal(s.Members, v.Members)
			}
			if v.Voters() > 0 && !slices.ContainsFunc(m.seen, same) {
				m.seen = append(m.seen, v)
				slices.SortStableFunc(m.seen, func(a, b world.EngineView) int { return cmp.Compare(b.ID, a.ID) })
			}
		}
	}
	return len(m.seen)
}

// complete adds to a core the nodes that it lacks, and prefers the first candidates.
func (m *memberships) complete(core, candidates []*world.Computer) []*world.Computer {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, v := range m.seen { // the newest first, whose voters may make the others needless
		if slices.ContainsFunc(core, func(c *world.Computer) bool { return m.committed[knower{c.Process(), v.Dir}] > v.ID }) {
			continue
		}
		lacks, outside := v.Voters()/2+1, []*world.Computer(nil)
		for _, c := range candidates {
			switch member, found := v.Find(m.ids[c]); {
			case !found || member.Suffrage != engine.Voter:
			case slices.Contains(core, c):
				lacks--
			default:
				outside = append(outside, c)
			}
		}
		core = append(core, outside[:max(0, min(lacks, len(outside)))]...)
	}
	return core
}
