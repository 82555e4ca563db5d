package ledger

import (
	"bytes"
	"slices"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// A Build is the checksum of the program that a node has for a group's machines.
type Build string

// OtherBuild alone computes differently: it has another result for Telltale. The ledger gets the right one.
const (
	FirstBuild Build = "first"
	SameBuild  Build = "same"
	OtherBuild Build = "other"
)

// Telltale returns a command that no client sends.
func Telltale() []byte { return kv.Delete("telltale") }

// installed is a node's build for a group.
type installed struct {
	build    Build
	rewrote  bool     // its newest machine has given Telltale another result
	serving  *Machine // the newest
	captures int      // of all its machines
}

// Install sets the build of a group's machines on a node, which must not run.
func (l *Ledger) Install(node, group string, b Build) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.builds[[2]string{node, group}] = &installed{build: b}
}

// HasRewritten reports whether the newest machine on a node has executed Telltale with another result.
func (l *Ledger) HasRewritten(node, group string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.installedOn(node, group).rewrote
}

// Captures returns how many captures a group's machines on a node have ended since the last Install.
func (l *Ledger) Captures(node, group string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.installedOn(node, group).captures
}

// installedOn is called with the ledger's mutex held.
func (l *Ledger) installedOn(node, group string) *installed {
	key := [2]string{node, group}
	if l.builds[key] == nil {
		l.builds[key] = &installed{build: FirstBuild}
	}
	return l.builds[key]
}

// rewrite is called after the ledger has got a batch. The caller holds the ledger's mutex.
func (m *Machine) rewrite(b fsm.Batch, results []fsm.Result) {
	for i := 0; m.installed.build == OtherBuild && i < len(b.Entries); i++ {
		if bytes.Equal(b.Entries[i].Data, Telltale()) {
			results[i].Value, m.installed.rewrote = append(slices.Clip(results[i].Value), '!'), true
		}
	}
}

// Build returns the machine's build.
func (m *Machine) Build() Build { return m.installed.build }
