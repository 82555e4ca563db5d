package kv

import (
	"slices"
	"testing"
)

func TestUses(t *testing.T) {
	write, read := func(key string) Use { return Use{Key: key, Write: true} }, func(key string) Use { return Use{Key: key} }
	for name, c := range map[string]struct {
		b    []byte
		want []Use
	}{
		"put":        {Put("a", nil, 0), []Use{write("a")}},
		"cas":        {CAS("a", 1, nil, 0), []Use{write("a")}},
		"delete":     {Delete("a"), []Use{write("a")}},
		"delete-if":  {DeleteIf("a", 1), []Use{write("a")}},
		"lock":       {Lock("a", nil), []Use{write("a")}},
		"in session": {PutInSession("a", nil), []Use{write("a")}},
		"append":     {Append("a", nil), []Use{write("a")}},
		"add":        {Add("a", 1), []Use{write("a")}},
		"get":        {GetQuery("a"), []Use{read("a")}},
		"list":       {ListQuery(List{Prefix: "a", After: "b"}), []Use{{Key: "a", Prefix: true}}},
		"txn": {Txn{If: []Guard{Exists("a")}, Then: [][]byte{Put("b", nil, 0), GetQuery("c")}, Else: [][]byte{Delete("d")}}.Command(),
			[]Use{read("a"), write("b"), read("c"), write("d")}},
		"empty txn": {Txn{}.Command(), nil},
	} {
		if got, err := Uses(c.b); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, %v; expected %v", name, got, err, c.want)
		}
	}
	for _, b := range [][]byte{nil, []byte("put a"), Put("a", nil, 0)[:2]} {
		if got, err := Uses(b); err == nil {
			t.Errorf("%q uses %v", b, got)
		}
	}
}
