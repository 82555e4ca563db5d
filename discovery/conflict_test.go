package discovery

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestTwoNodesWithOneName(t *testing.T) {
	a := start(t, patient("n1"))
	b := start(t, patient("n2", a))
	sees(t, a, "n1=alive n2=alive")

	// Both new nodes join a. The first has the name of a itself, and the second has the name
	// of b.
	same1, same2 := start(t, patient("n1", a)), start(t, patient("n2", a))
	hasConflict(t, a, SameName, a.gossipAddr(), same1.gossipAddr(), "another name")
	hasConflict(t, same1, SameName, a.gossipAddr(), same1.gossipAddr())
	hasConflict(t, a, SameName, b.gossipAddr(), same2.gossipAddr())
	hasConflict(t, same2, SameName, b.gossipAddr(), same2.gossipAddr())
	if m := member(t, a, "n2"); m.ID != b.cfg.ID {
		t.Errorf("the second n2 has taken the place of the first: %+v", m)
	}
	for _, p := range []*Pool{same1, same2} {
		if v := view(p); v != p.cfg.Name+"=alive" {
			t.Errorf("the refused node has members: %s", v)
		}
		if s := p.JoinStatus(); s.Joined || s.Clash == "" {
			t.Errorf("the refused node says %+v", s)
		}
	}

	// Once the first n2 is gone, the second n2 can join.
	b.Close()
	sees(t, same2, "n1=alive n2=alive")
	shows(t, "n1 has the second n2", func() (bool, string) {
		m := member(t, a, "n2")
		return m.ID == same2.cfg.ID && m.Status == Alive, string(m.ID)
	})
}

func TestOneIDInTwoPlaces(t *testing.T) {
	a := start(t, patient("n1"))
	b := start(t, patient("n2", a))
	sees(t, a, "n1=alive n2=alive")

	// A node with a copy of b's data directory, and with b's name.
	sameName := b.cfg
	sameName.Join = []string{a.gossipAddr()}
	c := start(t, sameName)
	hasConflict(t, a, SameID, b.gossipAddr(), c.gossipAddr(), string(b.cfg.ID), "copied")
	hasConflict(t, c, SameID, b.gossipAddr(), c.gossipAddr())

	// A node with a copy of b's data directory, but with a name of its own.
	otherName := patient("n3", a)
	otherName.ID = b.cfg.ID
	d := start(t, otherName)
	hasConflict(t, a, SameID, b.gossipAddr(), d.gossipAddr(), "n2", "n3")
	hasConflict(t, d, SameID, b.gossipAddr(), d.gossipAddr())

	// A node with the id of the node that it joins.
	ownID := patient("n4", a)
	ownID.ID = a.cfg.ID
	e := start(t, ownID)
	hasConflict(t, a, SameID, a.gossipAddr(), e.gossipAddr())
	hasConflict(t, e, SameID, a.gossipAddr(), e.gossipAddr())

	if v := view(a); v != "n1=alive n2=alive" || member(t, a, "n2").GossipAddr != b.gossipAddr() {
		t.Errorf("a copy was admitted: %s, %+v", v, member(t, a, "n2"))
	}
}

func TestNodesOfAnotherCluster(t *testing.T) {
	x, y := engine.UUID{1}, engine.UUID{2}
	conf := config("n1")
	conf.Cluster = x
	a := start(t, conf)
	conf = config("n2", a)
	conf.Cluster = y
	b := start(t, conf)
	shows(t, "the join is refused with both clusters named", func() (bool, string) {
		for _, try := range b.JoinStatus().Tries {
			if strings.Contains(try.Err, x.String()) && strings.Contains(try.Err, y.String()) {
				return true, ""
			}
		}
		return false, view(b)
	})
	free := start(t, config("n3", a, b)) // belongs to no cluster, sees a node of each cluster, and must not connect the two clusters
	sees(t, free, "n1=alive n2=alive n3=alive")
	sees(t, a, "n1=alive n3=alive")
	sees(t, b, "n2=alive n3=alive")
	hasConflict(t, a, OtherCluster, "n2", b.gossipAddr(), y.String(), x.String())
	if err := free.SetMeta(func(m *Meta) {
		m.Cluster, m.Agreement = x, Agreement{Phase: PhaseFormed, Cluster: x}
	}); err != nil {
		t.Fatal(err)
	}
	sees(t, free, "n1=alive n3=alive")
	sees(t, b, "n2=alive")
	hasConflict(t, b, OtherCluster, "n3", x.String())
	if got := member(t, a, "n3").Cluster; got == y {
		t.Errorf("n3 is in cluster %s", got)
	}
}

func TestBothSidesOfAConflictOfNamesKnowEachOther(t *testing.T) {
	in := func(cluster engine.UUID, c Config) *Pool {
		c.Cluster = cluster
		return start(t, c)
	}
	knows := func(p *Pool, want ...*Pool) {
		t.Helper()
		shows(t, p.cfg.Name+" knows the strangers", func() (bool, string) {
			have := p.Strangers()
			for _, w := range want {
				_, resolves := p.PeerAddr(w.cfg.ID)
				if !resolves || !slices.ContainsFunc(have, func(m Member) bool { return m.ID == w.cfg.ID && !m.Self }) {
					return false, fmt.Sprint(have)
				}
			}
			return len(have) == len(want), fmt.Sprint(have)
		})
	}
	cluster := engine.UUID{1}
	a := in(cluster, patient("n1"))
	b := in(cluster, patient("n2", a))
	sees(t, a, "n1=alive n2=alive")

	// Neither a new node under a live name nor a copy of a running one learns an address, or is asked.
	copied := b.cfg
	copied.Join = []string{a.gossipAddr()}
	fresh, twin := start(t, patient("n2", a)), start(t, copied)
	hasConflict(t, fresh, SameName)
	hasConflict(t, twin, SameID)
	knows(fresh)
	knows(twin)
	fresh.Close()
	twin.Close()

	former := in(cluster, patient("n2", a))
	knows(former, a, b)
	knows(a, former)
	if v := view(former); v != "n2=alive" {
		t.Errorf("the refused node has members: %s", v)
	}
	b.Close()
	sees(t, former, "n1=alive n2=alive")
	knows(a)
	former.members.mu.Lock()
	former.members.forgetStrangers(time.Now().Add(time.Hour))
	former.members.mu.Unlock()
	knows(former)
}
