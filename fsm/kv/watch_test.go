package kv_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

var history = [16]byte{1, 2, 3, 4, 5}

// ask sends one query of a watch to a machine and returns the changes in its answer.
func ask(t fataler, machine *kv.Machine, w *kv.Watch, index uint64, answerMax int) ([]kv.Change, error) {
	t.Helper()
	return askAt(t, machine, w, index, 0, answerMax)
}

func askAt(t fataler, machine *kv.Machine, w *kv.Watch, index uint64, groupTime int64, answerMax int) ([]kv.Change, error) {
	t.Helper()
	b, err := machine.QueryUpTo(answerMax, fsm.Query{Data: w.Query(), Index: index, Time: groupTime})
	if err != nil {
		t.Fatalf("query: %v", err)
	}
	return w.Answer(b, history)
}

// view is what a client builds from a watch.
type view struct {
	*kv.Watch
	prefix    string
	answerMax int
	groupTime int64 // of its queries
	items     map[string]kv.Item
	seen      []kv.Change
}

func newView(prefix string, answerMax int) *view {
	return &view{Watch: kv.NewWatch(prefix, false), prefix: prefix, answerMax: answerMax, items: map[string]kv.Item{}}
}

// next applies the changes of one answer.
func (v *view) next(t fataler, machine *kv.Machine, index uint64) error {
	t.Helper()
	changes, err := askAt(t, machine, v.Watch, index, v.groupTime, v.answerMax)
	for _, c := range changes {
		if v.items[c.Item.Key] = c.Item; c.Removed() {
			delete(v.items, c.Item.Key)
		}
	}
	v.seen = append(v.seen, changes...)
	return err
}

func (v *view) catchUp(t fataler, machine *kv.Machine, index uint64) error {
	t.Helper()
	err := v.next(t, machine, index)
	for err == nil && !v.CaughtUp() {
		err = v.next(t, machine, index)
	}
	return err
}

func (v *view) compare(t fataler, m *model) {
	t.Helper()
	want, _ := m.list(v.prefix, "", 100)
	if len(want) != len(v.items) {
		t.Fatalf("watch of %q at %s: %+v, want %+v", v.prefix, v.Position(), v.items, want)
	}
	for _, it := range want {
		if fmt.Sprint(v.items[it.Key]) != fmt.Sprint(it) {
			t.Fatalf("watch of %q at %s: %+v, want %+v", v.prefix, v.Position(), v.items[it.Key], it)
		}
	}
}

// copyOf returns a replica that was restored from a snapshot.
func copyOf(t fataler, machine *kv.Machine, m *model) *kv.Machine {
	t.Helper()
	c := kv.New()
	if err := c.Restore(context.Background(), fsm.SnapshotInfo{Index: m.index, Time: m.now}, bytes.NewReader(written(t, machine))); err != nil {
		t.Fatalf("Restore: %v", err)
	}
	return c
}

// shown returns changes without their positions, which depend on when a watch has read them.
func shown(changes []kv.Change) string {
	out := ""
	for _, c := range changes {
		out += fmt.Sprintf("%v %+v\n", c.Kind, c.Item)
	}
	return out
}

// resume continues the watch v from one of its positions, on any replica. The continued
// watch must yield exactly the changes that v has yielded after that position. A replica that was
// restored from a snapshot may refuse, because it has no changes from before the snapshot.
func (v *view) resume(t *rapid.T, replicas []*kv.Machine, m *model) {
	if len(v.seen) == 0 {
		return
	}
	i := rapid.IntRange(0, len(v.seen)-1).Draw(t, "position")
	if v.seen[i].Position == (kv.Position{}) {
		return // the item existed when the watch began, so it has no position
	}
	at, err := kv.ParsePosition(v.seen[i].Position.String())
	if err != nil || at != v.seen[i].Position {
		t.Fatalf("position %v is read as %v, %v", v.seen[i].Position, at, err)
	}
	which := rapid.IntRange(0, len(replicas)-1).Draw(t, "replica")
	again := &view{Watch: kv.ContinueWatch(v.prefix, false, at), answerMax: v.answerMax, items: map[string]kv.Item{}}
	if err := again.catchUp(t, replicas[which], m.index); errors.Is(err, kv.ErrCompacted) && which > 0 {
		return
	} else if err != nil {
		t.Fatalf("replica %d from %s: %v", which, at, err)
	}
	if got, want := shown(again.seen), shown(v.seen[i+1:]); got != want {
		t.Fatalf("replica %d from %s:\n%s, want\n%s", which, at, got, want)
	}
}

// TestWatchAgainstModel_extended: a client that applies a watch to an empty map always has what a
// list returns. A watch that continues on another replica neither misses nor repeats a
// change.
func TestWatchAgainstModel_extended(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		replicas := []*kv.Machine{kv.New(), kv.New()}
		m := &model{items: map[string]kv.Item{}, now: 1e18}
		answerMax := rapid.SampledFrom([]int{200, 400, 1 << 20}).Draw(t, "answer")
		views := []*view{newView("", answerMax), newView("b", answerMax)}
		late := newView("a", answerMax)
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			m.now += rapid.SampledFrom([]int64{0, 1, 1e9, 4e9}).Draw(t, "time")
			if rapid.Bool().Draw(t, "an entry that the machine does not get") {
				for _, v := range views {
					v.groupTime = m.now
					if err := v.catchUp(t, replicas[0], m.index); err != nil {
						t.Fatalf("the watch of %q: %v", v.prefix, err)
					}
				}
			}
			if rapid.IntRange(0, 3).Draw(t, "tick") == 0 {
				for _, r := range replicas {
					tick(t, r, m)
				}
			} else {
				m.index++
				command, _, _ := m.step(t)
				for _, r := range replicas {
					run(t, r, m.index, m.now, command)
				}
			}
			for _, v := range views {
				if err := v.catchUp(t, replicas[0], m.index); err != nil {
					t.Fatalf("the watch of %q: %v", v.prefix, err)
				}
				v.compare(t, m)
				v.resume(t, replicas, m)
			}
			// This watch reads the existing items in pieces, while they change.
			if err := late.next(t, replicas[0], m.index); err != nil {
				t.Fatalf("the late watch: %v", err)
			}
			if rapid.IntRange(0, 5).Draw(t, "restore") == 0 {
				replicas[1] = copyOf(t, replicas[1], m)
			}
		}
		if err := late.catchUp(t, replicas[0], m.index); err != nil {
			t.Fatalf("the late watch: %v", err)
		}
		late.compare(t, m)
		fresh := newView("a", answerMax)
		if err := fresh.catchUp(t, replicas[1], m.index); err != nil {
			t.Fatalf("a new watch: %v", err)
		}
		fresh.compare(t, m)
	})
}

// TestWatchOfManyItems reads existing items in several answers, while other commands
// change them.
func TestWatchOfManyItems(t *testing.T) {
	machine, m := kv.New(), &model{items: map[string]kv.Item{}, now: now}
	put := func(key string, ttl time.Duration) {
		m.index++
		a := action{op: kv.OpPut, key: key, value: []byte("value " + fmt.Sprint(m.index)), ttl: ttl}
		m.run(a)
		run(t, machine, m.index, m.now, a.command())
	}
	for i := range 100 {
		put(fmt.Sprintf("k%02d", i), time.Duration(i%3)*time.Second)
	}
	v := newView("k", 1000)
	for i := 0; v.Position() == (kv.Position{}); i++ {
		if err := v.next(t, machine, m.index); err != nil || i > 100 {
			t.Fatalf("after %d answers: %v", i, err)
		}
		m.now += int64(100 * time.Millisecond)
		put(fmt.Sprintf("k%02d", 7*i%100), 0)
	}
	if err := v.catchUp(t, machine, m.index); err != nil {
		t.Fatal(err)
	}
	v.compare(t, m)
}

// TestWatchOfManyExpiries: more items expire at once than the machine removes in one step.
func TestWatchOfManyExpiries(t *testing.T) {
	machine, m := kv.New(), &model{items: map[string]kv.Item{}, now: now}
	for range 2500 {
		m.index++
		run(t, machine, m.index, m.now, kv.Put(fmt.Sprint("k", m.index), nil, time.Second))
	}
	v := newView("", 1<<20)
	if err := v.catchUp(t, machine, m.index); err != nil || len(v.items) != 2500 {
		t.Fatalf("%d items, %v", len(v.items), err)
	}
	m.now += int64(time.Second)
	removed := 0
	for _, left := range []int{2500 - 1024, 2500 - 2*1024, 0, 0} {
		if err := machine.Apply(t.Context(), fsm.Batch{Time: m.now}, make([]fsm.Result, 1)); err != nil {
			t.Fatal(err)
		}
		again := kv.ContinueWatch("", false, v.Position()) // as after a lost connection
		v.Watch, v.seen = again, nil
		if err := v.catchUp(t, machine, m.index); err != nil || len(v.items) != left {
			t.Fatalf("%d items, expected %d: %v", len(v.items), left, err)
		}
		removed += len(v.seen)
	}
	if removed != 2500 {
		t.Errorf("%d removals of 2500 items", removed)
	}
	// A replica that was restored from a snapshot has no older changes. The watch can
	// still continue on this replica, because it has seen the older changes.
	if changes, err := ask(t, copyOf(t, machine, m), kv.ContinueWatch("", false, v.Position()), m.index, 1<<20); err != nil || len(changes) > 0 {
		t.Errorf("a restored replica: %v, %v", changes, err)
	}
}

// TestWatchTooOld: a machine refuses a position if it has discarded a change after that position.
func TestWatchTooOld(t *testing.T) {
	machine := kv.New()
	old, err := kv.ParsePosition("1")
	if err != nil {
		t.Fatal(err)
	}
	value := bytes.Repeat([]byte("v"), 1<<20-8<<10)
	for i := range uint64(20) {
		run(t, machine, i+1, now, kv.Put("k", value, 0))
	}
	if _, err := ask(t, machine, kv.ContinueWatch("", false, old), 20, 1<<20); !errors.Is(err, kv.ErrCompacted) {
		t.Errorf("an old position: %v", err)
	}
	w := kv.ContinueWatch("", true, kv.Position{Number: 18})
	changes, err := ask(t, machine, w, 20, 1<<20)
	if err != nil || len(changes) != 2 || len(changes[0].Item.Value) > 0 {
		t.Errorf("the last two changes: %+v, %v", changes, err)
	}
	if b, err := machine.Query(context.Background(), fsm.Query{Data: w.Query(), Index: 20}); err != nil {
		t.Error(err)
	} else if _, err := w.Answer(b, [16]byte{9}); !errors.Is(err, kv.ErrOtherHistory) {
		t.Errorf("another history: %v", err)
	}
	for _, text := range []string{"", "x", "1.", "1.00", "1.0000000000ff", "-1", "1.000000000000000000"} {
		if p, err := kv.ParsePosition(text); err == nil {
			t.Errorf("position %q is read as %+v", text, p)
		}
	}
}

// TestIdleMachinesKeepFewerChanges: many machines write a lot, one after the other, and are
// then idle. The changes that all machines keep must fit into their common budget. A watch either
// gets every change, or an error if the machine has discarded one.
func TestIdleMachinesKeepFewerChanges(t *testing.T) {
	const budget, machines, writes = 1 << 20, 50, 100
	b := kv.NewBudget(budget)
	var all []*kv.Machine
	value := bytes.Repeat([]byte("v"), 1<<10)
	for range machines {
		m := b.New()
		all = append(all, m)
		for i := range uint64(writes) {
			run(t, m, i+1, now, kv.Put("k", value, 0))
			if used := b.Used(); used > budget {
				t.Fatalf("%d machines keep %d bytes of changes, over the budget of %d", len(all), used, budget)
			}
		}
	}
	complete, refused := 0, 0
	for _, m := range all {
		for from := uint64(1); from < writes; from++ {
			changes, err := ask(t, m, kv.ContinueWatch("", false, kv.Position{Number: from}), writes, 1<<20)
			switch {
			case errors.Is(err, kv.ErrCompacted):
				refused++
			case err != nil || uint64(len(changes)) != writes-from:
				t.Fatalf("from %d: %d changes, %v", from, len(changes), err)
			default:
				complete++
			}
		}
	}
	if complete < machines || refused == 0 {
		t.Errorf("%d watches got all changes, %d were refused", complete, refused)
	}
	runtime.KeepAlive(all)
}

// TestWatchAsCommand: if a client sends a watch's query as a command, the result must be the
// same error as on replicas of earlier releases.
func TestWatchAsCommand(t *testing.T) {
	r := run(t, kv.New(), 1, now, kv.NewWatch("", false).Query())
	if !strings.HasSuffix(r.Err, "unknown command code 0x0a") {
		t.Error(r.Err)
	}
}
