package discovery

import (
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
)

// refuseOutdated refuses a node whose release supports no level from Config.LevelMin on. The caller holds mu.
func (h *memberTable) refuseOutdated(r *record) *refusal {
	text := fmt.Sprintf("node %s runs a release (%s) that works up to feature level %d, and a rolling upgrade needs level %d: "+
		"stop all nodes that run such a release, then start them with the new binary", r.name, r.meta.Version, r.level, h.levelMin)
	if !h.isAlive(r.meta.ID) { // otherwise the node has been upgraded, and the message is about an earlier run
		h.conflicts.note(Outdated, r, "", text, h.now())
	}
	return &refusal{refusedRelease, text}
}

// Outdated lists the nodes that were recently refused because their release is too old, and have not been upgraded since.
func (p *Pool) Outdated() []Conflict {
	h := p.members
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(h.conflicts.list(), func(c Conflict) bool {
		id, _ := engine.ParseUUID(string(c.ID)) // note has made it from a UUID
		return c.Kind != Outdated || h.isAlive(id)
	})
}
