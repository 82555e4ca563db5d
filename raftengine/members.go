package raftengine

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// The store keeps the newest membership beside the log, so that a replica with a damaged log
// knows whom to ask. It also keeps the previous membership until the newest is committed,
// because until then the previous one may still be in force, and its majority counts.
var (
	keyMembers         = []byte("Members")
	keyPreviousMembers = []byte("MembersBefore")
)

// saveMembers is called with a new configuration entry, before the entry counts as stored. A replica that gets a lost
// log again passes its earlier memberships. It keeps the newest, because the ends of former members' logs prove nothing.
func (s *store) saveMembers(index uint64, encoded []byte) error {
	if saved, _ := s.savedMembers(keyMembers); saved > index {
		return nil
	}
	before, err := raftStable{s}.Get(keyMembers)
	if err != nil && err.Error() != logstore.NotFound {
		return err
	}
	s.changing = true
	return errors.Join(s.setMembers(keyPreviousMembers, before), s.setMembers(keyMembers, membersValue(index, encoded)))
}

func membersValue(index uint64, encoded []byte) []byte {
	return append(binary.BigEndian.AppendUint64(nil, index), encoded...)
}

// restoreMembers is called after raft has deleted entries. If the saved membership was among them, the one in force
// replaces it. That one is committed: a leader has followed it with another change, or it is a snapshot's.
func (s *store) restoreMembers(low, high uint64) error {
	saved, _ := s.savedMembers(keyMembers)
	latest, _ := s.confs.latest()
	if saved < low || saved > high {
		return nil
	}
	s.changing = false
	return errors.Join(s.setMembers(keyMembers, membersValue(latest.index, raft.EncodeConfiguration(latest.conf))), s.setMembers(keyPreviousMembers, nil))
}

func (s *store) setMembers(key, value []byte) error {
	return s.set("the membership", func() error { return s.back.Set(key, value) })
}

// forgetPreviousMembers is called after each append. It deletes the previous membership once
// the newest is committed.
func (s *store) forgetPreviousMembers() error {
	if !s.changing {
		return nil
	}
	newest, _ := s.savedMembers(keyMembers)
	if c, committed := s.confs.latest(); !committed || c.index != newest {
		return nil
	}
	s.changing = false
	return s.setMembers(keyPreviousMembers, nil)
}

// savedMembers returns the membership saved under a key, or index 0 if there is none.
func (s *store) savedMembers(key []byte) (index uint64, conf raft.Configuration) {
	b, _ := raftStable{s}.Get(key)
	if len(b) < 8 {
		return 0, conf
	}
	if logstore.CatchPanic(func() error { conf = raft.DecodeConfiguration(b[8:]); return nil }) != nil { // DecodeConfiguration panics on damaged data
		return 0, raft.Configuration{}
	}
	return binary.BigEndian.Uint64(b), conf
}

// otherMembers returns the other members of the newest membership that this replica knows,
// and of the previous membership if it may still be in force.
func (e *replica) otherMembers() []raft.Server {
	index, conf := e.store.savedMembers(keyMembers)
	// The saved membership may be that of an uncommitted entry, which another entry or a snapshot has replaced.
	if known, _ := e.confs.latest(); known.index >= index {
		index, conf = known.index, known.conf
	}
	if all := e.snaps.Intact(); len(all) > 0 && all[0].Index >= index {
		index, conf = all[0].ConfigurationIndex, all[0].Configuration
	}
	if index == 0 { // old data has no saved memberships
		first, last := e.store.bounds()
		var l raft.Log
		for i := first; i <= last; i++ {
			if e.store.read(i, &l) == nil && l.Type == raft.LogConfiguration {
				conf = raft.DecodeConfiguration(l.Data)
			}
		}
	}
	servers := slices.Clone(conf.Servers)
	_, before := e.store.savedMembers(keyPreviousMembers)
	for _, s := range before.Servers {
		i := slices.IndexFunc(servers, func(x raft.Server) bool { return x.ID == s.ID })
		switch {
		case i < 0:
			servers = append(servers, s)
		case s.Suffrage == raft.Voter:
			servers[i].Suffrage = raft.Voter
		}
	}
	return slices.DeleteFunc(servers, func(s raft.Server) bool { return s.ID == e.id })
}
