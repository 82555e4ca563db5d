package sqlimport

import (
	"fmt"
	"regexp"
	"strings"
)

// tooDeep matches the error of older and newer versions of SQLite.
var tooDeep = regexp.MustCompile(`levels of trigger recursion|triggers nested too deep`)

// reviewTriggers warns of triggers that fire themselves without end. They work in most other programs, because SQLite's
// default is to turn recursion off. Call it before the rows are copied: it updates whole tables, and rolls that back.
func (j *job) reviewTriggers(state schema) (found []string, _ error) {
	triggers := map[*table][]string{}
	var name, on string
	err := j.each("select name, tbl_name from main.sqlite_master where type = 'trigger' order by name", func() {
		t := state.find(on)
		triggers[t] = append(triggers[t], name)
	}, &name, &on)
	for _, t := range state {
		if names := triggers[t]; names != nil && j.recursesOnUpdate(t) {
			found = append(found, fmt.Sprintf("%s: updates will fail, because recursive triggers are on and a trigger (%s) "+
				"fires itself without end. In the migration, limit it with UPDATE OF to the columns that it does not set",
				t.name, strings.Join(names, " or ")))
		}
	}
	return found, err
}

// recursesOnUpdate tries an update on a made-up row. Any other error says nothing about real rows.
func (j *job) recursesOnUpdate(t *table) bool {
	var names, values []string
	for _, c := range t.columns {
		if c.isGenerated {
			continue
		}
		value := "1"
		if folded(c.declaredType) == "blob" { // a strict table converts no number to that
			value = "x''"
		}
		names, values = append(names, quoted(c.name)), append(values, value)
	}
	err := j.exec(fmt.Sprintf(`pragma recursive_triggers = on; pragma ignore_check_constraints = on; begin;
		insert or ignore into main.%s (%s) values (%s); update main.%[1]s set (%[2]s) = (%[2]s); rollback`,
		quoted(t.name), strings.Join(names, ", "), strings.Join(values, ", ")))
	return err != nil && tooDeep.MatchString(err.Error())
}
