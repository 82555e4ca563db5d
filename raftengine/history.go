package raftengine

import (
	"cmp"
	"slices"
	"sync"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/raft"
)

// configHistory holds the group's configurations in log order. A snapshot needs the
// configuration in force at its own index. raft keeps only the newest two, which is not enough
// for an older index.
//
// Invariants, under mu: list is sorted by index. Its first element comes from a snapshot or is
// the first in the log. The field "committed" is the index up to which configurations are
// committed.
type configHistory struct {
	mu        sync.Mutex
	list      []configurationAt
	committed uint64
}

type configurationAt struct {
	index uint64
	conf  raft.Configuration
}

// reset replaces the history by a snapshot's configuration.
func (h *configHistory) reset(index uint64, conf raft.Configuration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.list = append(h.list[:0:0], configurationAt{index, conf.Clone()})
	h.committed = max(h.committed, index) // after a restart of raft, later commits are not reported again
}

// add appends a configuration entry of the log. It returns false if the entry is known.
func (h *configHistory) add(index uint64, conf raft.Configuration) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n := len(h.list); n > 0 && h.list[n-1].index >= index {
		return false
	}
	h.list = append(h.list, configurationAt{index, conf})
	return true
}

// found notes a configuration entry that was read from the log at the start. They do not come in
// order: raft reads the last entry first.
func (h *configHistory) found(index uint64, conf raft.Configuration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	i, known := slices.BinarySearchFunc(h.list, index, func(c configurationAt, index uint64) int { return cmp.Compare(c.index, index) })
	if !known {
		h.list = slices.Insert(h.list, i, configurationAt{index, conf})
	}
}

// removeFrom drops the configurations from the given index on. It is called after their entries
// were removed from the log.
func (h *configHistory) removeFrom(index uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	n := len(h.list)
	for n > 0 && h.list[n-1].index >= index && h.list[n-1].index > h.committed {
		n--
	}
	changed := n < len(h.list)
	h.list = h.list[:n]
	return changed
}

func (h *configHistory) commit(index uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.committed = max(h.committed, index)
}

// at returns the configuration in force at an index.
func (h *configHistory) at(index uint64) (configurationAt, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range slices.Backward(h.list) {
		if c.index <= index {
			return c, true
		}
	}
	return configurationAt{}, false
}

// forgetBelow drops the configurations that are needed only for snapshots below the given
// index.
func (h *configHistory) forgetBelow(index uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	keep := 0
	for i, c := range h.list {
		if c.index <= index {
			keep = i
		}
	}
	h.list = slices.Delete(h.list, 0, keep)
}

// latest returns the newest configuration, committed or not.
func (h *configHistory) latest() (c configurationAt, committed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.list) == 0 {
		return configurationAt{}, false
	}
	c = h.list[len(h.list)-1]
	return c, c.index <= h.committed
}

// membership converts the latest configuration to the framework's type.
func (h *configHistory) membership() engine.Membership {
	c, committed := h.latest()
	m := engine.Membership{ID: c.index, Committed: committed}
	for _, s := range c.conf.Servers {
		member := engine.Member{ID: engine.NodeID(s.ID), Suffrage: engine.Voter}
		if s.Suffrage != raft.Voter {
			member.Suffrage = engine.Learner
		}
		m.Members = append(m.Members, member)
	}
	return m
}

// configurationOf converts members to raft's type. A member's address is its ID: the log never
// holds network addresses, which are looked up at each dial.
func configurationOf(members []engine.Member) raft.Configuration {
	var c raft.Configuration
	for _, m := range members {
		s := raft.Server{ID: raft.ServerID(m.ID), Address: raft.ServerAddress(m.ID), Suffrage: raft.Voter}
		if m.Suffrage == engine.Learner {
			s.Suffrage = raft.Nonvoter
		}
		c.Servers = append(c.Servers, s)
	}
	return c
}

func votersOf(c raft.Configuration) []raft.Server {
	return slices.DeleteFunc(slices.Clone(c.Servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}
