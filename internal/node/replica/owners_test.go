package replica

import (
	"bytes"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

var ann, bob = service.OwnerOf("ann"), service.OwnerOf("bob")

func (r *rig) openAs(owner service.Owner, b byte) service.Session {
	r.t.Helper()
	ctx, cancel := waitContext()
	defer cancel()
	s := service.Session{ID: service.SessionID{b}, Seq: 1, Owner: owner}
	if err := r.g.OpenSession(ctx, s.ID, service.SessionOptions{Owner: owner}); err != nil {
		r.t.Fatal(err)
	}
	return s
}

func as(owner service.Owner, s service.Session) service.Session {
	s.Owner = owner
	return s
}

func TestSessionsOverTheRiseOfTheLevel(t *testing.T) {
	c := newClockedRig(t, level.SessionOwners-1)
	if c.g.a.allRead(level.SessionOwners) {
		t.Fatal("commands have a form that earlier releases cannot read")
	}
	older := c.openAs(ann, 1)
	c.mustAdd(1, older)
	c.cluster.Store(level.SessionOwners) // the group must not wait until its leader notices
	hers := c.openAs(ann, 2)
	c.mustAdd(10, hers)
	c.openAs(bob, 1) // this does not make him its owner
	check := func(when string) {
		t.Helper()
		for _, s := range []service.Session{older, as(bob, older), hers, as(0, hers)} {
			if rec, err := c.add(100, s); err != nil || !rec.Duplicate {
				t.Fatalf("%s the retry %+v gets %+v, %v", when, s, rec, err)
			}
		}
		if rec, err := c.add(100, as(bob, hers)); !errors.Is(err, engine.ErrSessionExpired) || c.sum() != 11 {
			t.Fatalf("%s another owner gets %+v, %v, and the sum is %d", when, rec, err, c.sum())
		}
	}
	check("at once")
	c.restartIn(0)
	c.sum()
	check("after a replay")
	c.snapshotFormat()
	c.restartIn(0)
	c.sum()
	check("after a snapshot")

	var backup bytes.Buffer
	if _, err := c.g.Backup(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	c.restore(backup.Bytes())
	for _, s := range []service.Session{older, hers} {
		if _, err := c.add(100, s); !errors.Is(err, engine.ErrSessionExpired) || c.sum() != 11 {
			t.Fatalf("after a restore a retry gets %v, and the sum is %d", err, c.sum())
		}
	}
}
