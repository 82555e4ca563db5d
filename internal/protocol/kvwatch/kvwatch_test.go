package kvwatch

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// group is a Source with a leader, and with a new replica that was restored from the leader's
// snapshot. Answers that need not be fresh come from the new replica.
type group struct {
	t             *testing.T
	leader, other *kv.Machine
	index         uint64
	err           error // if not nil, the new replica answers every query with this error
}

func (g *group) put(key string) {
	g.t.Helper()
	g.index++
	b := fsm.Batch{Time: 1, Entries: []fsm.Entry{{Index: g.index, Time: 1, Data: kv.Put(key, nil, 0)}}}
	if err := g.leader.Apply(g.t.Context(), b, make([]fsm.Result, 1)); err != nil {
		g.t.Fatal(err)
	}
	s, err := g.leader.Snapshot(g.t.Context())
	if err != nil {
		g.t.Fatal(err)
	}
	defer s.Release()
	var state bytes.Buffer
	if _, err := s.WriteTo(&state); err != nil {
		g.t.Fatal(err)
	}
	g.other = kv.New()
	if err := g.other.Restore(g.t.Context(), fsm.SnapshotInfo{Index: g.index, Time: 1}, &state); err != nil {
		g.t.Fatal(err)
	}
}

func (g *group) Ask(ctx context.Context, q []byte, fresh bool) ([]byte, [16]byte, error) {
	m, err := g.other, g.err
	if fresh {
		m, err = g.leader, nil
	}
	if err != nil {
		return nil, [16]byte{}, err
	}
	b, err := m.Query(ctx, fsm.Query{Data: q, Index: g.index})
	return b, [16]byte{1}, err
}

func (g *group) Wait(context.Context, *kv.Watch) (bool, error) { return false, nil }

// TestNewReplicaLacksChanges: if a new replica lacks some changes, the watch gets them from the
// leader.
func TestNewReplicaLacksChanges(t *testing.T) {
	g := &group{t: t, leader: kv.New()}
	g.put("old")
	done, seen := errors.New("done"), ""
	err := Run(t.Context(), kv.NewWatch("", false), g, func(s Step) error {
		for _, c := range s.Changes {
			if seen += c.Item.Key + " "; c.Item.Key == "new" {
				return done
			}
		}
		g.put("new")
		return nil
	})
	if !errors.Is(err, done) || seen != "old  new " {
		t.Errorf("the watch returned %q, then %v", seen, err)
	}
}

// TestReplicaOfEarlierRelease: if a replica does not know watches, the error says what to do.
func TestReplicaOfEarlierRelease(t *testing.T) {
	g := &group{t: t, leader: kv.New(), err: errors.New("query: kv: invalid: unknown command code 0x0a")}
	g.put("a")
	err := Run(t.Context(), kv.NewWatch("", false), g, func(Step) error { return nil })
	if !errors.Is(err, ErrNoWatch) {
		t.Error(err)
	}
}

// TestReplicaLacksTheRestore: a replica that is behind may not know the watch's history yet.
func TestReplicaLacksTheRestore(t *testing.T) {
	g := &group{t: t, leader: kv.New(), err: kv.ErrOtherHistory}
	done := errors.New("done")
	err := Run(t.Context(), kv.NewWatch("", false), g, func(s Step) error {
		if s.Changes[0].Kind == kv.Written {
			return done
		}
		g.put("new")
		return nil
	})
	if !errors.Is(err, done) {
		t.Error(err)
	}
}

// lagging is a group whose other replica has not executed a tick, for which Wait wakes only once.
type lagging struct {
	*group
	woken bool
}

func (l *lagging) Wait(ctx context.Context, _ *kv.Watch) (bool, error) {
	if l.woken {
		return false, errors.New("the watch waits, and has missed the expiry")
	}
	l.woken = true
	return true, l.leader.Apply(ctx, fsm.Batch{Time: 2}, make([]fsm.Result, 1))
}

func TestReplicaLacksATick(t *testing.T) {
	g := &group{t: t, leader: kv.New(), other: kv.New(), index: 1}
	for _, m := range []*kv.Machine{g.leader, g.other} {
		b := fsm.Batch{Time: 1, Entries: []fsm.Entry{{Index: 1, Time: 1, Data: kv.Put("k", nil, 1)}}}
		if err := m.Apply(t.Context(), b, make([]fsm.Result, 1)); err != nil {
			t.Fatal(err)
		}
	}
	done := errors.New("done")
	err := Run(t.Context(), kv.NewWatch("", false), &lagging{group: g}, func(s Step) error {
		if len(s.Changes) > 0 && s.Changes[0].Kind == kv.Expired {
			return done
		}
		return nil
	})
	if !errors.Is(err, done) {
		t.Error(err)
	}
}
