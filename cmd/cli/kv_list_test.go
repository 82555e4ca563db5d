package cli

import (
	"fmt"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/fsm/kv"
)

func TestListHasEveryPage(t *testing.T) {
	var stored []kv.Item
	for i := range 25 {
		stored = append(stored, kv.Item{Key: fmt.Sprintf("k%02d", i)})
	}
	read := func(q kv.List) ([]kv.Item, bool, error) {
		rest := stored[slices.IndexFunc(stored, func(i kv.Item) bool { return i.Key > q.After }):]
		n := min(len(rest), q.Limit, 10) // as if no more fitted into a response
		return rest[:n], n < len(rest), nil
	}
	for limit, want := range map[int]int{0: 25, 3: 3, 15: 15, 25: 25, 100_000: 25} {
		items, more, err := listPages(kv.List{}, limit, read)
		if err != nil || len(items) != want || items[want-1].Key != stored[want-1].Key || more != (want < 25) {
			t.Errorf("limit %d: %d keys, more %v, %v", limit, len(items), more, err)
		}
	}
}
