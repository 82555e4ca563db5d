// Package kvdelete removes the keys with a prefix, for server and client. It needs no command of its
// own: each step lists some keys and deletes them in one transaction. So a step is as small as any
// other command, and access rules apply to it as to any list and transaction.
package kvdelete

import "github.com/diarchy/diarchy/fsm/kv"

// One step deletes at most KeysMax keys, whose sizes add up to little more than keyBytesMax.
const (
	KeysMax     = 1000
	keyBytesMax = 64 << 10
)

// Step returns the transaction that deletes the first listed items: at least one, if there is any.
func Step(items []kv.Item) (t kv.Txn) {
	for bytes := 0; len(t.Then) < min(len(items), KeysMax) && bytes < keyBytesMax; {
		key := items[len(t.Then)].Key
		t.Then, bytes = append(t.Then, kv.Delete(key)), bytes+len(key)
	}
	return t
}

// Deleted returns how many keys of a step still existed.
func Deleted(o kv.Outcome) (n int) {
	for i := range o.Results {
		if o.Results[i].OK {
			n++
		}
	}
	return n
}
