package kv_test

import (
	"testing"

	"github.com/diarchy/diarchy/fsm/kv"
)

func TestCommandsAreFormattedAsTheyAreTyped(t *testing.T) {
	for _, text := range []string{
		"put a 1", `put "a b" "" ttl=30s`, `put a "'1'" session`, "delete a", "delete a rev=7", "cas a 0 1 ttl=1m0s", `append a "\u202e\xff"`,
		"add a -3", "get a", "lock a me", "lock a me try", "txn else delete a",
		"txn if exists a; absent b; rev c 3; value d 4 then put a 1; add n 1 else get a",
	} {
		command, err := kv.ParseCommand(text)
		if got := kv.FormatCommand(command); err != nil || got != text {
			t.Errorf("%s is formatted as %s: %v", text, got, err)
		}
	}
	long := kv.Put("a", make([]byte, 100), 0)
	for want, b := range map[string][]byte{"put a …": long[:50], "txn …": kv.Txn{Then: [][]byte{long}}.Command()[:50], `"put"`: []byte("put"), `""`: nil} {
		if got := kv.FormatCommand(b); got != want {
			t.Errorf("%q is formatted as %s, expected %s", b, got, want)
		}
	}
}
