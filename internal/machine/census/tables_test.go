package census

import (
	"fmt"
	"strings"
	"testing"
)

// database makes a snapshot of tables such as "t id,v [1,2] [2,3]", with semicolons between them.
func database(tables string) string {
	var all []string
	for table := range strings.SplitSeq(tables, ";") {
		f := strings.Fields(table)
		rows := strings.Join(f[2:], ",\n")
		if rows != "" {
			rows += "\n"
		}
		all = append(all, fmt.Sprintf("%q:{\"columns\":[\"%s\"],\"rows\":[\n%s]}", f[0], strings.ReplaceAll(f[1], ",", `","`), rows))
	}
	return "{\"sqlite\":1,\"schema\":[\n\"CREATE TABLE t (v)\"\n],\"tables\":{\n" + strings.Join(all, ",\n") + "\n}}\n"
}

func TestCompareTables(t *testing.T) {
	const two = `t id,v [1,100] [2,200]`
	counted := func(table string, last int) string {
		return fmt.Sprintf(`sqlite_sequence name,seq [%q,%d];`, table, last)
	}
	for _, c := range []struct{ name, before, after, drop, want string }{
		{"a new column", two, `t id,v,w [1,100,null] [2,200,null]`, "", ""},
		{"a forgotten column", two, `t id,v [1,0] [2,0]`, "", "t.v (2 of 2 values). Let them keep it, or, if this is meant, add --drop-field 't.v'"},
		{"one with another default", two, `t id,v [1,5] [2,5]`, "", "t.v (all its values are the same now)"},
		{"a forgotten flag", `t id,v [1,0] [2,1]`, `t id,v [1,1] [2,1]`, "", "t.v (all"},
		{"that is meant", two, `t id,v [1,5] [2,5]`, "v", ""},
		{"nulls are filled", `t id,v [1,null] [2,"a"]`, `t id,v [1,"a"] [2,"a"]`, "", ""},
		{"a constant takes its place", two, `t id,w,v [1,100,5] [2,200,5]`, "", ""},
		{"converted in place", two, `t id,v [1,"1.00"] [2,"2.00"]`, "", ""},
		{"a dropped column", two, `t id [1] [2]`, "", "t.v (2 of 2 values)"},
		{"by its name", two, `t id [1] [2]`, "v", ""},
		{"by both names", two, `t id [1] [2]`, "t.v", ""},
		{"in another table", two, `t id [1] [2]`, "u.v", "t.v"},
		{"an empty column", `t id,v [1,null] [2,0] [3,""] [4,{"blob":""}]`, `t id [1] [2] [3] [4]`, "", ""},
		{"blobs", `t id,v [1,{"blob":"YQ=="}]`, `t id,v [1,null]`, "", "t.v (1 of 1"},
		{"a renamed column", two, `t id,w [1,100] [2,200]`, "", ""},
		{"a renamed table", two, `u id,v [1,100] [2,200]`, "", ""},
		{"which lacks a column", two, `u id [1] [2]`, "", "migrations: t.v (2 of 2 values)."},
		{"two tables become one", `a v [1]; b v [2] [3]`, `c v [1] [2] [3]`, "", ""},
		{"a column gets a table", two, `t id [1] [2]; u t,v [1,100] [2,200]`, "", ""},
		{"deleted rows", two, `t id,v [1,100]`, "", "migrations: t (1 of 2 rows). "},
		{"rows of zeros", `t rowid,v [1,0] [2,0]`, `t rowid,v`, "", "t (2 of 2 rows)"},
		{"several losses", two + "; u v [7]", `t id [1] [2]`, "", "add --drop-field 't.v' --drop-field 'u'"},
		{"a dropped table", two + "; u v [7]", `u v [7]`, "", "--drop-field 't'"},
		{"by the table's name", two + "; u v [7]", `u v [7]`, "t", ""},
		{"all is meant", two, `u v`, "*", ""},
		{"without rowids", `t rowid,v [1,7] [5,8]`, `t v [7] [8]`, "", ""},
		{"a counter that falls", counted("t", 9) + two, counted("t", 2) + two, "", "sqlite_sequence.t (AUTOINCREMENT falls from 9 to 2,"},
		{"one that is gone", counted("t", 9) + "t id", "t id", "", "add --drop-field 'sqlite_sequence.t'"},
		{"one that may fall", counted("t", 9) + two, two, "sqlite_sequence.t", ""},
		{"one that is kept", counted("t", 9) + two, counted("t", 9) + two, "", ""},
		{"one that is copied after the rows", counted("t", 9) + two, `sqlite_sequence name,seq ["t",2] ["t",9];` + two, "", "from 9 to 2"},
		{"one that is renamed", counted("t", 9) + two, counted("u", 9) + `u id,v [1,100] [2,200]`, "", ""},
		{"odd counters", `sqlite_sequence name,seq [null,1] ["t","x"] ["t"];` + two, two, "", ""},
		{"the library's tables", `diarchy_size id,bytes [0,9]; sqlite_sequence name,seq ["t",1]`, `diarchy_size id,bytes [0,0]`, "", ""},
	} {
		before, after := ReadTables(strings.NewReader(database(c.before))), ReadTables(strings.NewReader(database(c.after)))
		err := CompareTables(before, after, strings.Fields(c.drop))
		if before == nil || after == nil || (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

func TestOnlyAWholeDatabaseIsCounted(t *testing.T) {
	whole := database(`t id,v [1,{"blob":"YQ=="}]`)
	others := []string{`{"tables":{}}`, database(`t id [1,2]`), whole + "{}"}
	for end := range len(whole) - 1 {
		others = append(others, whole[:end])
	}
	for _, text := range others {
		if ReadTables(strings.NewReader(text)) != nil {
			t.Errorf("%q is counted", text)
		}
	}
}

func TestSteps(t *testing.T) {
	long := `"` + strings.Repeat("[", 200_000) + `"`
	for text, want := range map[string]int{
		database(`a v [1]; diarchy_migrations step,sql [1,` + long + `] [2,""]; z v [1]`): 2,
		database(`diarchy_migrations step,sql`):                                           0,
		database(`a v [1]`):                                                               -1,
		"{\n\"diarchy_migrations\":[\n[1]\n]}\n":                                          -1,
	} {
		if got, ok := Steps(strings.NewReader(text)); ok != (want >= 0) || ok && got != want {
			t.Errorf("%.80q: %d, %t", text, got, ok)
		}
	}
}

func FuzzTables(f *testing.F) {
	f.Add(database(`t id,v [1,{"blob":"YQ=="}] [2,3]`), database(`t id [1]`))
	f.Fuzz(func(_ *testing.T, before, after string) {
		_ = CompareTables(ReadTables(strings.NewReader(before)), ReadTables(strings.NewReader(after)), nil)
		Steps(strings.NewReader(before))
	})
}
