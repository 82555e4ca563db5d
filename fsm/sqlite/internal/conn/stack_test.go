package conn

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/ncruces/go-sqlite3"
)

// Nothing detects an overflow of the stack, so the deepest recursions must stay far from its end.
func TestTheDeepestRecursionsLeaveMostOfTheStack(t *testing.T) {
	dir := NewDir(t.TempDir())
	defer dir.Close()
	c, err := dir.Open("a.db", Options{})
	if err != nil {
		t.Fatal(err)
	}
	top := *addressOf(c.raw, "stack").(*int32)
	if top < StackBytes {
		t.Fatalf("the stack ends at %d, so it has not been moved: see growStack", top)
	}
	memory := field(c.raw, "wrp").(interface{ Slice() *[]byte })
	stack := func() []byte { return (*memory.Slice())[top-StackBytes+16 : top] }
	for _, depth := range []int{190, 499, 999, 2400} {
		nest := func(open, middle, shut string) string {
			return strings.Repeat(open, depth) + middle + strings.Repeat(shut, depth)
		}
		objects := "'" + nest(`{"a":`, "1", "}") + "'"
		var chain strings.Builder
		for i := range depth {
			fmt.Fprintf(&chain, ", t%d as (select * from t%d)", i+1, i)
		}
		for _, sql := range []string{
			"select json_set('{}', '$" + nest(".a", "", "") + "', 1)",
			"select json_pretty(json_patch(jsonb(" + objects + "), " + objects + "))",
			"select '" + nest("a", "", "") + "' like '" + nest("%a", "", "") + "'",
			"select " + nest("abs(", "1", ")"),
			"select " + nest("(select ", "1", ")"),
			nest("select * from (", "select 1", ")"),
			fmt.Sprintf("with t0 as (select 1)%s select * from t%d", &chain, depth),
		} {
			clear(stack())
			_ = c.Do(func(raw *sqlite3.Conn) error { return raw.Exec(sql) }) // SQLite may refuse it
			if err := c.Fault(); err != nil {
				t.Fatalf("%.30s of %d levels: %v", sql, depth, err)
			}
			if used := len(bytes.TrimLeft(stack(), "\x00")); used > StackBytes/4 {
				t.Errorf("%.30s of %d levels takes %d bytes", sql, depth, used)
			}
		}
	}
}
