package raftengine

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/hashicorp/raft"
)

// A replica that has lost the end of its log asks the other voters for the lost entries.
// While the newest membership is not committed, it also asks the voters of the previous
// membership.
func TestPreviousMembershipCountsUntilCommit(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		l := c.Leader()
		gone := c.Others(l)[0]
		if err := l.E.Change(l.ctx(within), engine.Change{Op: engine.Remove, Node: gone.ID}, 0); err != nil {
			t.Fatal(err)
		}
		l.Write("after the change")
		asked := func() (ids []string) {
			for _, s := range l.E.otherMembers() {
				ids = append(ids, string(s.ID))
			}
			slices.Sort(ids)
			return ids
		}
		other := c.Others(l, gone)[0]
		if got := asked(); !slices.Equal(got, []string{string(other.ID)}) {
			t.Errorf("after a committed removal it asks %v", got)
		}
		// The leader stores the next change, but cannot commit it.
		other.Stop()
		conf := raft.Configuration{Servers: []raft.Server{{ID: l.E.id, Address: "x"}}}
		if err := l.E.store.saveMembers(1000, raft.EncodeConfiguration(conf)); err != nil {
			t.Fatal(err)
		}
		if got := asked(); !slices.Equal(got, []string{string(other.ID)}) {
			t.Errorf("while the removal of %s is not committed, it asks %v", other.ID, got)
		}
	})
}

// lettered returns a configuration with a member for each letter. Capitals are voters.
func lettered(letters string) (conf raft.Configuration) {
	for letter := range strings.SplitSeq(letters, "") {
		s := raft.Server{ID: raft.ServerID(strings.ToLower(letter)), Address: "x"}
		if string(s.ID) == letter {
			s.Suffrage = raft.Nonvoter
		}
		conf.Servers = append(conf.Servers, s)
	}
	return conf
}

func membersEntry(index uint64, letters string) *raft.Log {
	return &raft.Log{Index: index, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(lettered(letters))}
}

func TestWhichMembersAreAsked(t *testing.T) {
	type members struct {
		index   uint64
		letters string
	}
	for name, c := range map[string]struct {
		previous, saved, known members
		snapshot               members // the snapshot ends at entry 10
		log                    []*raft.Log
		want                   string
	}{
		"the saved membership is the newest":  {saved: members{11, "SA"}, known: members{5, "SB"}, snapshot: members{5, "SB"}, want: "A"},
		"the log has a newer one":             {saved: members{5, "SA"}, known: members{6, "SB"}, want: "B"},
		"an entry has replaced the saved one": {saved: members{5, "SA"}, known: members{5, "SB"}, want: "B"},
		"the snapshot has a newer one":        {saved: members{5, "SA"}, snapshot: members{6, "SB"}, want: "B"},
		"a snapshot has replaced it":          {saved: members{10, "SA"}, snapshot: members{6, "SB"}, want: "B"},
		"a voter of the previous one counts":  {previous: members{4, "ASbC"}, saved: members{5, "aSB"}, want: "ABC"},
		"an earlier release saved none":       {log: []*raft.Log{membersEntry(1, "SA"), logAt(2, 1), membersEntry(3, "SB")}, want: "B"},
	} {
		t.Run(name, func(t *testing.T) {
			s, _ := scriptedStore(t, c.log...)
			e := &replica{id: "s", store: s, confs: s.confs, snaps: must(snapstore.Open(memfs.New(), ".", slog.New(slog.DiscardHandler)))}
			var err error
			for _, m := range []members{c.previous, c.saved} {
				if m.index != 0 {
					err = errors.Join(err, s.saveMembers(m.index, raft.EncodeConfiguration(lettered(m.letters))))
				}
			}
			if m := c.known; m.index != 0 {
				s.confs.add(m.index, lettered(m.letters))
			}
			if m := c.snapshot; m.index != 0 {
				err = errors.Join(err, must(e.snaps.Create(1, 10, 2, lettered(m.letters), m.index, &raft.InmemTransport{})).Close())
			}
			if got := e.otherMembers(); err != nil || !slices.Equal(got, lettered(c.want).Servers) {
				t.Errorf("it asks %v, want %s; error %v", got, c.want, err)
			}
		})
	}
}

// A store may leave the bytes of a damaged entry in its result.
func TestDamagedEntryIsNoMembership(t *testing.T) {
	s, b := scriptedStore(t, membersEntry(1, "A"), membersEntry(2, "B"))
	s.back = damagedAt{b, 2}
	e := &replica{store: s, confs: s.confs, snaps: &snapstore.Store{}}
	if got := e.otherMembers(); !slices.Equal(got, lettered("A").Servers) {
		t.Errorf("it asks %v", got)
	}
}

type damagedAt struct {
	backend
	index uint64
}

func (b damagedAt) GetLog(index uint64, into *raft.Log) error {
	if err := b.backend.GetLog(index, into); err != nil || index != b.index {
		return err
	}
	return &logstore.LostError{Index: index}
}

func TestPreviousMembershipIsKeptUntilTheSavedOneIsCommitted(t *testing.T) {
	for name, c := range map[string]struct {
		event func(*store) error
		want  uint64
	}{
		"it is not committed": {func(*store) error { return nil }, 1},
		"it is committed":     {func(s *store) error { s.confs.commit(2); return nil }, 0},
		"it is deleted":       {func(s *store) error { return s.removeByRaft(2, 2) }, 0},
		"it is lost":          {func(s *store) error { s.confs.removeFrom(2); s.confs.commit(1); return nil }, 1},
	} {
		s, _ := scriptedStore(t)
		s.confs.commit(1)
		err := errors.Join(s.append([]*raft.Log{membersEntry(1, "AB"), membersEntry(2, "A")}), c.event(s))
		_, last := s.bounds()
		err = errors.Join(err, s.append(entries(2, last+1, last+1)))
		if got, _ := s.savedMembers(keyPreviousMembers); err != nil || got != c.want {
			t.Errorf("%s: the previous membership has index %d, want %d; error %v", name, got, c.want, err)
		}
	}
}

func TestAppendFailsIfMembershipsCannotBeSaved(t *testing.T) {
	for failing, next := range map[string]*raft.Log{"Get Members": membersEntry(2, "A"), "Set Members": membersEntry(2, "A"), "Set MembersBefore": logAt(2, 1)} {
		s, b := scriptedStore(t)
		if err := s.append([]*raft.Log{membersEntry(1, "AB")}); err != nil {
			t.Fatal(err)
		}
		s.confs.commit(1)
		b.fails[failing] = errScripted
		if err := s.append([]*raft.Log{next}); !errors.Is(err, errScripted) {
			t.Errorf("%s fails: the append returns %v", failing, err)
		}
	}
}

func TestWhichMembershipStaysSaved(t *testing.T) {
	for name, c := range map[string]struct {
		event func(*store) error
		want  string
	}{
		"its entry is deleted":     {func(s *store) error { return s.removeByRaft(3, 4) }, "AB"},
		"a later entry is deleted": {func(s *store) error { return s.removeByRaft(4, 4) }, "ABC"},
		"an entry replaces it":     {func(s *store) error { return s.saveMembers(3, membersEntry(3, "AD").Data) }, "AD"},
		"the lost log comes again": {func(s *store) error {
			err := s.remove(1, 4)
			s.confs.removeFrom(1)
			return errors.Join(err, s.append([]*raft.Log{membersEntry(1, "A"), logAt(2, 1)}), s.removeByRaft(2, 2))
		}, "ABC"},
		"a recovery gives it up": {func(s *store) error {
			err := s.remove(2, 4)
			s.confs.removeFrom(2)
			return errors.Join(err, appendRecoveryEntry(s, entryID{Term: 1, Index: 1}, []engine.Member{{ID: "a"}}))
		}, "A"},
	} {
		s, _ := scriptedStore(t)
		err := errors.Join(s.append([]*raft.Log{membersEntry(1, "A"), membersEntry(2, "AB"), membersEntry(3, "ABC"), logAt(4, 1)}), c.event(s))
		_, saved := s.savedMembers(keyMembers)
		if !slices.EqualFunc(saved.Servers, lettered(c.want).Servers, func(a, b raft.Server) bool { return a.ID == b.ID }) || err != nil {
			t.Errorf("%s: %v is saved, want %s; error %v", name, saved.Servers, c.want, err)
		}
		if previous, _ := s.savedMembers(keyPreviousMembers); c.want == "ABC" && previous != 2 {
			t.Errorf("%s: the previous membership is that of entry %d", name, previous)
		}
	}
}
