package crowd

import (
	"reflect"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/fsm"
)

// seen returns the entries and notices that a machine gets, if 900 commands come in batches of a size.
func seen(t *testing.T, has fsm.Capabilities, size int) (all []any) {
	entries := make([]fsm.Entry, 900)
	for i := range entries {
		entries[i] = fsm.Entry{Index: uint64(i + 1), Time: int64(i / 2)}
	}
	c, now := New(has, 1), int64(0)
	for batch := range slices.Chunk(entries, size) {
		_ = c.Run(batch, now, func(b fsm.Batch) ([]fsm.Result, error) {
			if len(b.Entries) == 0 && (b.Time <= now || len(b.Notices) == 0) {
				t.Errorf("after the time %d comes the tick %+v", now, b)
			}
			now = b.Time
			for _, n := range b.Notices {
				all = append(all, n)
			}
			for _, e := range b.Entries {
				all = append(all, e)
			}
			return slices.Repeat([]fsm.Result{{Err: fsm.Later}}, len(b.Entries)), nil
		})
	}
	return all
}

func TestCrowdActsLikeAHost(t *testing.T) {
	has := fsm.Capabilities{Callers: true}
	all := seen(t, has, 1)
	if !reflect.DeepEqual(all, seen(t, has, 100)) {
		t.Error("callers or notices depend on the batches")
	}
	live, kinds := map[uint64]bool{}, map[fsm.NoticeKind]bool{}
	for _, x := range all {
		switch x := x.(type) {
		case fsm.Entry:
			if live[x.Index] = x.Caller.ID == x.Index; x.Caller.ID != 0 && !live[x.Caller.ID] {
				t.Errorf("the caller of %+v has ended, or has not the number of its first command", x)
			}
		case fsm.Notice:
			kinds[x.Kind] = true
			for id := range live {
				live[id] = live[id] && !x.EndsCaller(id)
			}
		}
	}
	if len(kinds) != 4 {
		t.Errorf("the kinds of notices are %v", kinds)
	}
}

func TestMachineWithoutCallersGetsNone(t *testing.T) {
	for _, x := range seen(t, fsm.Capabilities{}, 100) {
		if e, ok := x.(fsm.Entry); !ok || e.Caller != (fsm.Caller{}) {
			t.Fatalf("it gets %+v", x)
		}
	}
}
