package kv

import (
	"context"
	"math"
	"slices"

	"github.com/diarchy/diarchy/fsm"
)

var _ fsm.RoomFreer = (*Machine)(nil)

// FreesRoom implements [fsm.RoomFreer]. It is true of a delete, and of a transaction that deletes and
// writes nothing else. The log must store the command, so its guards and gets may be about as long as
// its deletes, and 1 KiB more.
func (*Machine) FreesRoom(_ context.Context, command []byte) bool {
	var r request
	var txn txnRequest
	if r.decode(command, &txn, math.MaxInt) != "" {
		return false
	}
	if r.op != OpTxn {
		return r.op == OpDelete || r.op == OpDeleteIf
	}
	const perDelete, spare = 32, 1 << 10 // perDelete is more than the encoding adds to a key
	deletes := 0
	for _, r := range slices.Concat(txn.then, txn.els) {
		switch r.op {
		case OpDelete, OpDeleteIf:
			deletes += len(r.key) + perDelete
		case OpGet:
		default:
			return false
		}
	}
	return deletes > 0 && len(command) <= 2*deletes+spare
}
