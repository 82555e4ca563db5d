package kv

import (
	"context"
	"math"
	"slices"

	"github.com/diarchy/diarchy/fsm"
)

var _ fsm.RoomFreer = (*Machine)(nil)

// FreesRoom implements [fsm.RoomFreer]. It is true of a delete, a get, and a transaction that has no
// other operations in either list.
func (*Machine) FreesRoom(_ context.Context, command []byte) bool {
	var r request
	var txn txnRequest
	if r.decode(command, &txn, math.MaxInt) != "" {
		return false
	}
	if r.op == OpTxn {
		return !slices.ContainsFunc(txn.then, mayGrow) && !slices.ContainsFunc(txn.els, mayGrow)
	}
	return !mayGrow(r)
}

func mayGrow(r request) bool { return r.op != OpDelete && r.op != OpDeleteIf && r.op != OpGet }
