package kv_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// allocated returns how many bytes f allocates, garbage included.
func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// TestNoRequestAllocatesMuch: short requests that ask for much, and long ones with many tiny parts.
func TestNoRequestAllocatesMuch(t *testing.T) {
	const limit = 1 << 20
	m, setUp := kv.New(), [][]byte{kv.Put("large", make([]byte, 1_000_000), 0), kv.Put("small", make([]byte, 2000), 0)}
	for i := range 12_000 {
		setUp = append(setUp, kv.Put(fmt.Sprint("many/", i), make([]byte, 200), 0))
	}
	script(t, m, setUp...)
	apply := func(commands ...[]byte) func() {
		b, results := fsm.Batch{Time: now}, make([]fsm.Result, len(commands))
		for _, c := range commands {
			b.Entries = append(b.Entries, fsm.Entry{Index: 20_000, Time: now, Data: c})
		}
		return func() { _ = m.Apply(context.Background(), b, results) }
	}
	query := func(q []byte) func() {
		return func() { _, _ = m.Query(context.Background(), fsm.Query{Data: q, Index: 20_000, Time: now}) }
	}
	parse := func(text string) func() {
		return func() {
			if _, err := kv.ParseTxn(text); !errors.Is(err, kv.ErrInvalid) || !strings.Contains(err.Error(), "1024") {
				t.Errorf("%.20s: %v", text, err)
			}
		}
	}
	gets := func(key string, n int) [][]byte { return slices.Repeat([][]byte{kv.GetQuery(key)}, n) }
	for name, f := range map[string]func(){
		"a transaction of large gets": apply(kv.Txn{Then: gets("large", kv.MaxTxnParts)}.Command()),
		"a transaction of small gets": apply(kv.Txn{Then: gets("small", kv.MaxTxnParts)}.Command()),
		"a batch of gets":             apply(gets("large", 8)...),
		"a list":                      query(kv.ListQuery(kv.List{Limit: kv.MaxListItems})),
		"a watch of values":           query(kv.NewWatch("many/", false).Query()),
		"a watch of keys":             query(kv.NewWatch("", true).Query()),
		"JSON with empty conditions":  parse(`{"if": [` + strings.Repeat("{},", limit/3) + `{}], "if": []}`),
		"text with empty operations":  parse("then " + strings.Repeat(";", limit)),
	} {
		if n := allocated(f); n > 12*limit {
			t.Errorf("%s allocates %d bytes", name, n)
		}
	}
}

// TestTransactionHoldsNoSecondCopy: an append moves its value into a larger array. What can undo the
// transaction must not keep the old arrays.
func TestTransactionHoldsNoSecondCopy(t *testing.T) {
	m, value := kv.New(), bytes.Repeat([]byte("v"), 1000)
	script(t, m, kv.Put("a", value, 0))
	if kv.UndoKeepsOldArray(m, "a") {
		t.Error("the old array is kept")
	}
	r := script(t, m, kv.Put("b", value, 0), kv.Txn{Then: [][]byte{kv.Append("b", value), kv.Append("b", value), kv.Add("b", 1)}}.Command(), kv.Append("b", []byte("!")))
	if it, _ := get(t, m, "b", now); r[1].Err == "" || string(it.Value) != string(value)+"!" {
		t.Errorf("after the refusal %q, the value has %d bytes", r[1].Err, len(it.Value))
	}
}
