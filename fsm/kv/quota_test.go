package kv_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/kv"
)

func TestQuota(t *testing.T) {
	m := kv.New()
	r := fsmtest.Start(t, m)
	opened, _ := m.Open(t.Context())
	const item = kv.ItemOverhead + 1 // with a key of one byte
	for _, step := range []struct {
		quota   int64
		wait    time.Duration
		command string
		refused bool
		size    int64
	}{
		{2*item + 6, 0, "put a 123", false, item + 3},
		{2*item + 6, 0, "put b 1234", true, item + 3},
		{2*item + 6, 0, "put b 999 ttl=1m", false, 2*item + 6}, // exactly the quota
		{2*item + 6, 0, "append a 4", true, 2*item + 6},
		{2*item + 6, 0, "add b 1", true, 2*item + 6},
		{2*item + 6, 0, "cas c 0 x", true, 2*item + 6},
		{2*item + 6, 0, "txn then delete a; put c 1; put d 1", true, 2*item + 6},
		{2*item + 6, 0, "txn then put c 123; delete a", false, 2*item + 6}, // only the net effect counts
		{2*item + 6, time.Minute, "put d 123", false, 2*item + 6},          // b has expired
		{1, 0, "put c 456", false, 2*item + 6},
		{1, 0, "put c 4", false, 2*item + 4},
		{1, 0, "put c 45", true, 2*item + 4},
		{1, 0, "delete d", false, item + 1},
		{0, 0, "put c 45", false, item + 2},
	} {
		command, err := kv.ParseCommand(step.command)
		if err != nil {
			t.Fatal(err)
		}
		r.Quota, r.Time = step.quota, r.Time.Add(step.wait)
		watch := kv.ContinueWatch("", false, kv.Position{Number: r.Index})
		answer, err := r.Propose(string(command))
		if refused := err != nil && fsm.IsOverQuota(err.Error()) && answer == ""; refused != step.refused || refused != (err != nil) || opened.Size() != step.size {
			t.Fatalf("%s: answer %q, %v; size %d, want %d", step.command, answer, err, opened.Size(), step.size)
		}
		changes, _ := r.Query(string(watch.Query()))
		if seen, _ := watch.Answer([]byte(changes), [16]byte{}); step.refused && len(seen) > 0 {
			t.Errorf("%s was refused, but a watch sees %+v", step.command, seen)
		}
	}
}

// TestQuotaRefusal: all releases must give the same result.
func TestQuotaRefusal(t *testing.T) {
	r := fsmtest.Start(t, kv.New())
	r.Quota = 100
	const want = "over the group's quota: the state would grow from 0 to 102 bytes, and the quota is 100; nothing was changed: " +
		"delete data, or raise the quota with 'diarchy group quota'"
	if _, err := r.Propose(string(kv.Put("k", []byte("v"), 0))); err == nil || err.Error() != want {
		t.Errorf("got %v", err)
	}
	if err := (fsm.Entry{Quota: 1}).CheckQuota(0, 2); !errors.Is(err, fsm.ErrOverQuota) || fsm.IsOverQuota("key "+strings.ToLower(err.Error())) {
		t.Errorf("got %v", err)
	}
}
