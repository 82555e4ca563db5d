package kv_test

import (
	"testing"

	"github.com/diarchy/diarchy/fsm/kv"
)

func TestFreesRoom(t *testing.T) {
	del, put := kv.Delete("k"), kv.Put("k", nil, 0)
	deletes := kv.Txn{If: []kv.Guard{kv.Exists("k")}, Then: [][]byte{del, del}}
	guarded := func(bytes int) []byte {
		return kv.Txn{If: []kv.Guard{kv.ValueIs("k", make([]byte, bytes))}, Then: [][]byte{del}, Else: [][]byte{kv.GetQuery("k")}}.Command()
	}
	for want, commands := range map[bool][][]byte{
		true: {del, kv.DeleteIf("k", 1), deletes.Command(), deletes.Reported().Command(), guarded(100)},
		false: {
			kv.GetQuery("k"), kv.Txn{}.Command(), kv.Txn{Then: [][]byte{kv.GetQuery("k")}}.Command(), guarded(2000),
			put, kv.CAS("k", 1, nil, 0), kv.Append("k", nil), kv.Add("k", -1), kv.ListQuery(kv.List{}), nil, del[:2],
			kv.Lock("k", nil), kv.PutInSession("k", nil),
			kv.Txn{Then: [][]byte{del, put}}.Command(), kv.Txn{Then: [][]byte{del}, Else: [][]byte{put}}.Command(),
		},
	} {
		for _, c := range commands {
			if kv.New().FreesRoom(t.Context(), c) != want {
				t.Errorf("%q: want %v", c, want)
			}
		}
	}
}
