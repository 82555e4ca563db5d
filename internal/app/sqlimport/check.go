package sqlimport

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
)

// The libraries keep these rules for the rows that commands write. docs/reference/sql-api.md has them.
const (
	counterMax  = "9223372036000000000"
	rowBytes    = 16
	rowBytesMax = 16 << 20
)

// checkMigrations is for a file that has come out of a machine. The rows of another version may fit, and yet mean something else.
func (j *job) checkMigrations() error {
	const steps = "select step, sql from %s.diarchy_migrations"
	ours, theirs := fmt.Sprintf(steps, "main"), fmt.Sprintf(steps, "source")
	return j.refuseAny(fmt.Sprintf("select step from (%s except %s) union select step from (%[2]s except %[1]s) order by 1", ours, theirs),
		"it is from another version of the machine, which differs in migration %s: import it with that version, and the restore "+
			"runs the later steps. If its rows suit this version as they are, add --drop-field "+migrationsTable)
}

// lacksExtension matches SQLite's errors for what the source's own program has registered.
var lacksExtension = regexp.MustCompile(`no such (collation|function)|unknown function`)

// checkSources checks each table that may give rows. A view or a virtual table can take them from any, also from one that is left out.
func (j *job) checkSources(copies []tableCopy) error {
	const list = "select name from pragma_table_list where schema = 'source' and type in ('table', 'shadow') order by name"
	var tables []string
	var name string
	if err := j.each(list, func() { tables = append(tables, name) }, &name); err != nil {
		return err
	}
	for _, name := range tables {
		if isSQLites(name) || !slices.ContainsFunc(copies, func(c tableCopy) bool { return c.from.name == name || !c.from.hasPages }) {
			continue
		}
		if err := j.checkPages(name); err != nil {
			return fmt.Errorf("the table %s: %w", name, err)
		}
	}
	return nil
}

// checkPages finds the damage that a scan would pass over. The other findings concern the source's own constraints.
func (j *job) checkPages(table string) error {
	rows, err := j.query("pragma ignore_check_constraints = on", "pragma source.quick_check("+quoted(table)+")")
	if err != nil && lacksExtension.MatchString(err.Error()) { // the rows can be read all the same
		return nil
	}
	for _, row := range rows {
		var finding [1]string
		if json.Unmarshal(row, &finding) == nil && strings.HasPrefix(finding[0], "*** in database") {
			_, what, _ := strings.Cut(finding[0], "\n")
			return fmt.Errorf("the file is damaged: %.200s", strings.ReplaceAll(what, "\n", "; "))
		}
	}
	return err
}

// settle checks the filled tables, and does for them what a library does while commands write.
func (j *job) settle(state schema) error {
	if err := errors.Join(j.checkForeignKeys(), j.settleTimers()); err != nil {
		return err
	}
	var size int64
	for _, t := range state {
		if !isState(t.name) {
			continue
		}
		bytes, err := j.measure(t)
		if err != nil {
			return fmt.Errorf("the table %s: %w", t.name, err)
		}
		size += bytes
	}
	return j.exec(fmt.Sprintf("replace into main.%s values (0, %d)", sizeTable, size))
}

func (j *job) checkForeignKeys() error {
	const broken = `select "table", parent, count(*), coalesce(', the first where rowid = ' || min(k.rowid), '')
		from pragma_foreign_key_check k group by 1, 2 order by 1, 2`
	var child, parent, first string
	var count int64
	var all []error
	err := j.each(broken, func() {
		all = append(all, fmt.Errorf("a foreign key of %s refers to a row that %s lacks: %d in all%s", child, parent, count, first))
	}, &child, &parent, &count, &first)
	return errors.Join(append(all, err)...)
}

// settleTimers also makes the index that a library would have made with the first late timer.
func (j *job) settleTimers() error {
	const odd = "select key from main.diarchy_timers where typeof(key) <> 'text' or typeof(at) <> 'integer' or at <= 0" +
		" or typeof(value) <> 'text' or not json_valid(value) or typeof(failures) not in ('integer', 'null')"
	if err := j.refuseAny(odd, "the timer %s needs a text as its key, Unix nanoseconds in 'at', and JSON in 'value'"); err != nil {
		return err
	}
	// Today in seconds, milliseconds or microseconds is early in 1970 in nanoseconds. Smaller numbers are a way to say "at once".
	var early, late int
	if err := j.one("select count(*) from main.diarchy_timers where at between 1e9 and 1e16", &early); err != nil {
		return err
	}
	if early > 0 {
		const warning = "%s.at: times in 1970, %d in all, so those timers fire at once. The unit is nanoseconds"
		j.report.Warnings = append(j.report.Warnings, fmt.Sprintf(warning, timersTable, early))
	}
	if err := j.one("select count(*) from main.diarchy_timers where substr(value, 1, 1) = ' '", &late); err != nil {
		return err
	}
	script := "update main.diarchy_timers set failures = 0 where failures is null;"
	if late > 0 {
		script += "create index if not exists diarchy_timers_punctual on diarchy_timers (at, key) where substr(value, 1, 1) <> ' ';"
	}
	return j.exec(script)
}

// measure returns a table's size for the quota.
func (j *job) measure(t *table) (bytes int64, _ error) {
	terms, rowid := []string{fmt.Sprint(rowBytes)}, "0"
	for _, c := range t.columns {
		if !c.isGenerated {
			const size = "case typeof(%s) when 'text' then length(cast(%[1]s as blob)) when 'blob' then length(%[1]s) else 8 end"
			terms = append(terms, fmt.Sprintf(size, quoted(c.name)))
		}
	}
	if t.rowid != "" {
		rowid = quoted(t.rowid)
	}
	var longest, largestRowid int64
	// The offset keeps SQLite from merging the two statements, and so from computing each size twice.
	err := j.one(fmt.Sprintf("select sum(bytes), max(bytes), max(id) from (select %s bytes, %s id from main.%s limit -1 offset 0)",
		sum(terms), rowid, quoted(t.name)), &bytes, &longest, &largestRowid)
	switch {
	case longest > rowBytesMax:
		return 0, errors.New("a row is too big: the limit is 16 MiB")
	case largestRowid == math.MaxInt64:
		return 0, errors.New("the largest rowid is not allowed, because SQLite would choose the next ones at random")
	}
	return bytes, err
}

// sum is balanced, because SQLite limits an expression's depth to less than a table's columns.
func sum(terms []string) string {
	if len(terms) == 1 {
		return terms[0]
	}
	return "(" + sum(terms[:len(terms)/2]) + " + " + sum(terms[len(terms)/2:]) + ")"
}

// A doubt is a kind of value that a column takes, although it may not be what the author expects. Its condition has the value as $.
type doubt struct {
	condition, warning string
	isLoss             bool // the value cannot be told from what the column stores
}

var (
	// The comparison with a number converts the text only if that is well-formed.
	respelt = doubt{"typeof($) = 'text' and cast($ as numeric) = $ and cast(cast($ as numeric) as text) <> $",
		"text such as %s becomes a number, which is written in another way", true}
	noNumber       = doubt{"typeof($) = 'blob' or typeof($) = 'text' and cast($ as numeric) <> $", "values such as %s are no numbers", false}
	roundedInteger = doubt{"cast($ as numeric) = $ and cast($ as numeric) <> cast($ as real)", "integers such as %s are rounded", true}
	roundedReal    = doubt{"typeof($) = 'real' and $ <> cast(cast($ as text) as real)", "numbers such as %s lose digits as text", true}
)

// doubtsOf follows SQLite's rules for a column's affinity.
func doubtsOf(t *table, c column) []doubt {
	has := func(parts ...string) bool {
		return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(folded(c.declaredType), part) })
	}
	switch {
	case has("int"):
		return []doubt{respelt, noNumber}
	case has("char", "clob", "text"):
		return []doubt{roundedReal}
	case has("blob"), c.declaredType == "", t.isStrict && has("any"):
		return nil
	case has("real", "floa", "doub"):
		return []doubt{respelt, noNumber, roundedInteger}
	case has("num", "dec", "money", "bool"):
		return []doubt{respelt, noNumber}
	}
	return []doubt{respelt} // such as DATE, where text is usual
}

// reviewIDs describes the ids that SQLite has chosen in place of NULL, and a counter of AUTOINCREMENT that a view has hidden.
func (j *job) reviewIDs(c tableCopy, from string, hasCounters bool) (found []string, _ error) {
	var nulls, hidden int
	if i := slices.IndexFunc(c.pairs, func(p pair) bool { return p.to.name == c.to.rowid && p.from != c.from.rowid }); i >= 0 {
		if err := j.one(fmt.Sprintf("select count(*) from %s where f.%s is null", from, quoted(c.pairs[i].from)), &nulls); err != nil {
			return nil, err
		}
	}
	if hasCounters && c.from.isView {
		const lacks = `select count(*) from main.sqlite_sequence where name = %s
			and not exists (select 1 from source.sqlite_sequence f where f.name = %[1]s collate nocase)`
		if err := j.one(fmt.Sprintf(lacks, literal(c.to.name)), &hidden); err != nil {
			return nil, err
		}
	}
	if nulls > 0 {
		found = append(found, fmt.Sprintf("%s.%s: rows with NULL get new ids, %d in all", c.to.name, c.to.rowid, nulls))
	}
	if hidden > 0 {
		found = append(found, c.to.name+": a view has no counter of AUTOINCREMENT, so the ids of deleted rows can be given again, "+
			"unless the file's sqlite_sequence gets a row with this name")
	}
	return found, nil
}

// doubtsAtOnce keeps a statement below SQLite's limit of columns.
const doubtsAtOnce = 500

// reviewValues describes each doubt that applies, with an example. It also returns those of them that are losses.
func (s scratch) reviewValues(c tableCopy, from string) (found, losses []string, _ error) {
	type search struct {
		expression, name string
		doubt
	}
	var all []search
	for _, p := range c.pairs {
		value := "(f." + quoted(p.from) + " collate binary)"
		for _, d := range doubtsOf(c.to, p.to) {
			example := strings.ReplaceAll("min(substr($, 1, 40)) filter (where "+d.condition+")", "$", value)
			all = append(all, search{example, c.to.name + "." + p.to.name, d})
		}
	}
	for some := range slices.Chunk(all, doubtsAtOnce) {
		examples := make([]json.RawMessage, len(some))
		var expressions []string
		var into []any
		for i, one := range some {
			expressions, into = append(expressions, one.expression), append(into, &examples[i])
		}
		if err := s.one("select "+strings.Join(expressions, ", ")+" from "+from, into...); err != nil {
			return nil, nil, err
		}
		for i, one := range some {
			if len(examples[i]) > 0 && string(examples[i]) != "null" {
				text := one.name + ": " + fmt.Sprintf(one.warning, examples[i])
				found = append(found, text)
				if one.isLoss {
					losses = append(losses, text)
				}
			}
		}
	}
	return found, losses, nil
}
