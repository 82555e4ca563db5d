package kv_test

import (
	"fmt"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/kv"
)

func TestContract_extended(t *testing.T) {
	for _, seed := range []uint64{1, 2, 3} {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			fsmtest.Run(t, fsmtest.InProcess(func() fsm.Machine { return kv.New() }), fsmtest.Options{
				Seed:     seed,
				Commands: 400,
				Queries: [][]byte{
					kv.GetQuery("a/0"), kv.GetQuery("b/1"), kv.GetQuery("none"),
					kv.ListQuery(kv.List{}), kv.ListQuery(kv.List{Prefix: "b/", After: "b/2", Limit: 2}),
					kv.ListQuery(kv.List{Prefix: "c", KeysOnly: true}),
				},
			})
		})
	}
}
