package replica

import (
	"bytes"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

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

// A leader that knows of no level with owners does not say who sent a command.
func TestCommandWithoutASenderDoesNotReachAnOwnedSession(t *testing.T) {
	table := newSessionTable(smallLimits)
	c := service.Command{Session: service.Session{ID: service.SessionID{1}, Seq: 1, Owner: bob}}
	var h codec.Header
	_, err := codec.DecodeEntry(codec.AppendEntry(nil, 1, 2, 3, &c, false), &h)
	if _, refusal := table.open(c.Session.ID, service.SessionOptions{Owner: ann}); errors.Join(err, refusal) != nil {
		t.Fatal(err)
	}
	if _, v, err := table.admit(h.Session, 1); v != refused || !errors.Is(err, engine.ErrBusy) {
		t.Fatal(v, err)
	}
}

// BenchmarkSessionCommand is what a command in a session costs outside the engine and the machine.
func BenchmarkSessionCommand(b *testing.B) {
	for name, withOwner := range map[string]bool{"without owner": false, "with owner": true} {
		b.Run(name, func(b *testing.B) {
			table, owner := newSessionTable(service.Limits{}.WithDefaults()), ann*service.Owner(codec.BoolByte(withOwner))
			for i := range byte(8) {
				_, _ = table.open(service.SessionID{i + 1}, service.SessionOptions{Owner: owner})
			}
			var h codec.Header
			room := make([]byte, 0, 100)
			for i := uint64(8); b.Loop(); i++ {
				c := service.Command{Session: service.Session{ID: service.SessionID{byte(i%8) + 1}, Seq: i / 8, AckedBelow: i / 8, Owner: owner}}
				_, _ = codec.DecodeEntry(codec.AppendEntry(room[:0:codec.EncodedBytes(&c, withOwner)], 1, 2, 3, &c, withOwner), &h)
				if _, _, err := table.admit(h.Session, i); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
