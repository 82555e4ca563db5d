package kv_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// applyAll gives each machine a batch, and returns the topics of each result of the last machine.
func applyAll(t *testing.T, b fsm.Batch, machines ...*kv.Machine) string {
	t.Helper()
	results := make([]fsm.Result, max(1, len(b.Entries)))
	for _, m := range machines {
		if err := m.Apply(t.Context(), b, results); err != nil {
			t.Fatal(err)
		}
	}
	topics := make([][]string, len(results))
	for i, r := range results {
		for _, o := range r.Out {
			topics[i] = append(topics[i], o.Topic)
		}
	}
	return fmt.Sprint(topics)
}

func commandsAt(first uint64, at int64, commands ...[]byte) fsm.Batch {
	b := fsm.Batch{Time: at}
	for i, c := range commands {
		b.Entries = append(b.Entries, fsm.Entry{Index: first + uint64(i), Time: at, Data: c, Caller: fsm.Caller{ID: 1}})
	}
	return b
}

// TestEachChangeIsAnEvent: also on a replica that keeps no changes for watches.
func TestEachChangeIsAnEvent(t *testing.T) {
	for _, m := range []*kv.Machine{kv.New(), kv.NewBudget(1).New()} {
		both := kv.Txn{Then: [][]byte{kv.Put("b", nil, 2*time.Second), kv.Put("c", []byte("text"), 0)}}
		undone := kv.Txn{Then: [][]byte{kv.Put("d", nil, 0), kv.Add("c", 1)}}
		got := applyAll(t, commandsAt(1, now, kv.Put("a", nil, time.Second), both.Command(), undone.Command(), kv.Delete("none")), m)
		got += applyAll(t, fsm.Batch{Time: now + 1e9}, m)
		got += applyAll(t, commandsAt(5, now+2e9, kv.Delete("c")), m)
		if want := "[[a] [b c] [] []][[a]][[b c]]"; got != want {
			t.Errorf("%s, want %s", got, want)
		}
	}
}

// TestWatchOfTicks: a watch gets each change of a tick once, although it goes back and forth between a
// replica that has executed the tick, and one that has not.
func TestWatchOfTicks(t *testing.T) {
	for _, answerMax := range []int{1, 1 << 20} {
		ahead, behind := kv.New(), kv.New()
		applyAll(t, commandsAt(1, now, kv.Put("a", nil, time.Second), kv.PutInSession("b", nil), kv.PutInSession("c", nil)), ahead, behind)
		v := &view{Watch: kv.ContinueWatch("", false, kv.Position{Number: 3}), answerMax: answerMax, items: map[string]kv.Item{}}
		for _, tick := range []fsm.Batch{{Time: now + 1e9}, {Time: now + 1e9 + 1, Notices: []fsm.Notice{{Kind: fsm.CallerEnded, Caller: 1}}}} {
			applyAll(t, tick, ahead)
			for _, m := range []*kv.Machine{ahead, behind, ahead, behind, ahead} {
				if err := v.next(t, m, 3); err != nil {
					t.Fatal(err)
				}
			}
			applyAll(t, tick, behind)
		}
		got := ""
		for _, c := range v.seen {
			got += fmt.Sprint(c.Kind, " ", c.Item.Key, ", ")
		}
		if want := "expired a, deleted b, deleted c, "; got != want {
			t.Errorf("in answers of %d bytes: %swant %s", answerMax, got, want)
		}
	}
}

// TestWatchOutlastsLongValuesThatExpire: no command comes, so the watch cannot skip them.
func TestWatchOutlastsLongValuesThatExpire(t *testing.T) {
	m := kv.New()
	for i := range uint64(10) {
		run(t, m, i+1, now, kv.Put(fmt.Sprint("other", i), make([]byte, kv.MaxValueBytes), time.Second))
	}
	applyAll(t, fsm.Batch{Time: now + 1e9}, m)
	w := kv.ContinueWatch("mine", false, kv.Position{Number: 1})
	w.Skip(10)
	if changes, err := ask(t, m, w, 10, 1<<20); err != nil || len(changes) > 0 {
		t.Error(changes, err)
	}
}

// TestCopyOfAWatch goes on with a new copy after each short answer.
func TestCopyOfAWatch(t *testing.T) {
	m, w := kv.New(), kv.NewWatch("k", true)
	for i, key := range []string{"a", "k1", "k2", "k3"} {
		run(t, m, uint64(i+1), now, kv.Put(key, []byte("v"), 0))
	}
	var answers []string
	for !w.CaughtUp() {
		var err error
		if w, err = kv.CopyWatch(w.Query(), w.Position()); err != nil {
			t.Fatal(err)
		}
		w.Limit(1)
		changes, err := ask(t, m, w, 4, 1<<20)
		if err != nil || len(changes) != 1 {
			t.Fatal(changes, err)
		}
		answers = append(answers, changes[0].Item.Key+string(changes[0].Item.Value))
	}
	if got := strings.Join(answers, " "); got != "k1 k2 k3" {
		t.Error(got)
	}
	if _, err := kv.CopyWatch(kv.GetQuery("k"), kv.Position{}); err == nil {
		t.Error("a get is taken for a watch")
	}
}
