package vsr_test

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The search also starts from the state after each block of each script. The scripts reach states that
// would need many deviations, and groups of one to seven voters.

// afterScript is the scenario that follows a script's state. Its first moves complete the pending writes
// and deliver the messages in flight.
const afterScript = "propose, heal, tick, tick"

// afterScriptInstead has the exceptions from afterScript. With "", the search leaves a script out.
var afterScriptInstead = map[string]string{
	// Their disks have only one copy of a committed entry, so one more fault loses that entry.
	"hand_over_stalled.txt": "",
	"need_with_nonce.txt":   "",
	// If no snapshot is readable and the primary has trimmed its log, a backup that knows no checksum of
	// the entries that it lacks waits for the next snapshot, even if other backups have these entries.
	"snapshot_lost.txt": afterScript + ", snapshot",
}

// scriptStates runs a script, and returns its different states.
func scriptStates(t *testing.T, path string) (states []*world) {
	steps, ok := afterScriptInstead[filepath.Base(path)]
	if !ok {
		steps = afterScript
	} else if steps == "" {
		return nil
	}
	s, seen := &script{}, map[uint64]bool{}
	var outside *cluster // the last one that has left the fault model
	runBlocks(t, path, func(tb testing.TB, d *datadriven.TestData) string {
		leaves := leavesFaultModel(s.cluster, d)
		if d.Expected = s.block(tb, d); leaves {
			outside = s.cluster
		}
		if c := s.cluster; c != outside && c.cfg.Defect == vsr.DefectNone {
			if w := worldOf(c, steps); w != nil && !seen[w.hash()] {
				seen[w.hash()] = true
				line := d.Pos[strings.LastIndexByte(d.Pos, ':')+1:]
				w.trace = []string{"setup: " + filepath.Base(path) + ", up to the end of the block at line " + line}
				states = append(states, w)
			}
		}
		return d.Expected
	})
	return states
}

// leavesFaultModel reports whether the next block forges a message, uses the last resort, or replaces
// a disk after the group has started.
func leavesFaultModel(c *cluster, d *datadriven.TestData) bool {
	started := c != nil && d.Cmd != "cluster" && slices.ContainsFunc(c.replicas, func(n *replica) bool { return n.boots > 0 })
	for line := range strings.Lines(d.Cmd + "\n" + d.Input) {
		verb, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		if verb == "forge" || verb == "recover" || verb == "rollback" || verb == "given" && started {
			return true
		}
	}
	return false
}

// worldOf copies the state of a script. Cut links, slow disks and stopped replicas stay so until the faults
// end. Filters of messages, full disks and holds end at once. It returns nil while a replica has never
// run, has no disk, or has an ID above hostsMax.
func worldOf(c *cluster, steps string) *world {
	w := newWorld(c.cfg, c.props)
	w.left, w.reads, w.agenda = 1, uint64(len(c.tokens)), parseSteps(steps)
	for _, n := range c.replicas {
		if n.id > hostsMax || n.disk.record == nil || n.boots == 0 {
			return nil
		}
		w.hosts[n.id] = hostOf(w, n)
		if n.slow {
			w.hung.add(n.id)
		}
	}
	for link := range c.net.cuts {
		w.cut[idOf(link[0])].add(idOf(link[1]))
	}
	for _, m := range c.net.flight {
		w.post(&m.Message)
	}
	for _, name := range slices.Sorted(maps.Keys(c.net.kept)) {
		for _, m := range c.net.kept[name] {
			w.remember(&m.Message)
		}
	}
	w.props() // the script goes on with its own
	for id := range w.ids {
		w.input(id, func(n *host) { n.core.Hold(false); n.core.Full(false) })
	}
	return w
}

func hostOf(w *world, n *replica) *host {
	h := copyHost(&host{hostState: hostState{core: n.core, disk: n.disk, boots: n.boots, applied: vsr.Op(len(n.machine))}})
	h.status = vsr.Status{ID: n.id, Phase: vsr.Retired}
	h.wiped = n.boots > 1 && n.disk.record.Members.Voters() == 0
	if h.core != nil {
		h.core.PrepareForSearch(w.rng)
		h.status = h.core.Status()
	}
	return h
}
