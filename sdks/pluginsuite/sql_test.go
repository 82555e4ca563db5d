//go:build unix

package pluginsuite

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

// A sqlLanguage has a library for machines on SQLite.
type sqlLanguage struct {
	name string
	// probe returns the program of the machine that sql_probe_test.go describes.
	probe func(t testing.TB) string
	// test runs the tests of a new project.
	test func(t testing.TB, project string) string
}

var sqlInPython = sqlLanguage{
	name: "python", test: inPython.test,
	probe: func(t testing.TB) string { return inPython.packed(t, "../python/tests/probe") },
}

var sqlInTypeScript = sqlLanguage{
	name:  "typescript",
	test:  inTypeScript.test,
	probe: func(t testing.TB) string { return inTypeScript.packed(t, "../typescript/test/probe") },
}

func TestSQL_python(t *testing.T)                { sqlInPython.suite(t) }
func TestNewSQLProject_long_python(t *testing.T) { sqlInPython.newProject(t) }

func TestSQL_typescript(t *testing.T) {
	findNodeForSQL(t)
	sqlInTypeScript.suite(t)
}

func TestNewSQLProject_long_typescript(t *testing.T) {
	findNodeForSQL(t)
	sqlInTypeScript.newProject(t)
}

// sqlCases are what every library for SQLite must do. Each starts its own processes.
var sqlCases = map[string]func(*testing.T, probeProgram){
	"a command that fails has no effect":      failsAsAWhole,
	"what would differ is refused":            refusesWhatWouldDiffer,
	"time and chance are the entry's":         takesTimeFromTheEntry,
	"the cut of batches does not show":        hidesTheCutOfBatches,
	"each id is new, and that of Go":          makesNewIDs,
	"with a seed, chance is that of Go":       drawsFromTheSeed,
	"timers":                                  firesTimers,
	"late timers":                             firesLateTimers,
	"late timers keep the tables":             keepsTablesWithLateTimers,
	"timers that fail are counted":            countsFailingTimers,
	"timers are progress":                     tellsOfProgress,
	"calls":                                   keepsCalls,
	"quota":                                   enforcesTheQuota,
	"a fault of the disk loses the machine":   isLostByItsDisk,
	"whose fault a crash is":                  knowsWhoseFaultItIs,
	"a counter of ids is no full disk":        keepsCountersFromRunningOut,
	"an overflow of the stack loses it":       isLostByItsStack,
	"the golden snapshot":                     restoresTheGoldenSnapshot,
	"a snapshot is of its moment":             capturesAtOnce,
	"a restore that fails changes nothing":    restoresWholeOrNotAtAll,
	"files: what a file holds is loaded":      loadsWhatAFileHolds,
	"files: a spoilt snapshot is loaded":      loadsASpoiltSnapshot,
	"files: odd values under keys are loaded": loadsOddValuesUnderKeys,
	"files: the longest row is loaded":        loadsTheLongestRow,
	"files: equal states give equal bytes":    writesEqualBytes,
	"files: damage is found":                  findsDamage,
	"files: only a real NULL is a finding":    findsOnlyRealNulls,
	"import: a trigger that never ends":       warnsOfEndlessTriggers,
	"files: a check holds up no command":      checksBesideCommands,
	"import: a plain file goes in":            importsAFile,
	"import: what came out goes in":           importsWhatCameOut,
	"import: files that are refused":          refusesFiles,
	"import: ids that change":                 warnsOfIDs,
	"import: nothing changes unsaid":          warnsOfValues,
	"import: no value changes unasked":        refusesToChangeValues,
	"migrations":                              migrates,
	"migrations that are refused":             refusesMigrations,
	"a takeover ends as a copy does":          takesOverAsACopyWould,
	"a takeover that is aborted":              abortsATakeover,
	"a takeover reads only what is written":   takesOverWithoutReading,
	"a machine in memory is upgraded":         importsAState,
	"a slow query holds up nothing":           runsQueriesBeside,
	"abandoned queries are dropped":           dropsAbandonedQueries,
	"queries go on if no reader starts":       answersWithoutReaders,
	"queries go on if a reader is late":       answersBeforeALateReader,
	"a query's exception is shown":            showsFailedQueries,
	"a node's log has no exception's text":    hidesExceptions,
	"each failed notice is logged":            logsEachFailedNotice,
	"a query sees one batch":                  seesOneBatch,
	"reads in a row let the WAL start anew":   letsTheWALStartAnew,
	"no nested text loses the machine":        survivesNestedTexts,
	"select":                                  selects,
	"verify can reverse unordered queries":    reversesUnorderedQueries,
	"the WAL does not grow with the commands": keepsTheWALShort,
	"the writer waits beside a long WAL":      boundsTheWAL,
}

func (l sqlLanguage) suite(t *testing.T) {
	t.Parallel()
	path := probeProgram(l.probe(t))
	for name, run := range sqlCases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(t, path)
		})
	}
}

// newProject also checks that the template answers as the one in memory does, which benchmarks rely on.
func (l sqlLanguage) newProject(t *testing.T) {
	binary, project := filepath.Join(t.TempDir(), "diarchy"), filepath.Join(t.TempDir(), "orders")
	check(t, program.Diarchy(binary))
	run(t, ".", binary, "plugin", "new", "orders", "--lang", l.name, "--state", "sql", "--dir", project)
	l.test(t, project)
	run(t, project, binary, "plugin", "verify", ".", "--n", "1000")
	built := filepath.Join(t.TempDir(), "orders")
	if l.name == "go" {
		built = builtInGo(t, project)
	} else {
		run(t, project, binary, "plugin", "build", ".", "--out", built)
	}

	m, opened := open(t, factory(t, built))
	if !opened.Capabilities.SQL {
		t.Errorf("the capabilities are %+v", opened.Capabilities)
	}
	for i, step := range [][2]string{
		{`{"add":{"item":"tea","count":3}}`, `{"count":3,"changed":"2023-11-14T22:13:20`},
		{`{"take":{"item":"tea","count":4}}`, "not enough in stock"},
		{`{"take":{"item":"tea","count":2}}`, `{"count":1,`},
	} {
		r := apply(t, m, fsm.Batch{Time: probeEpoch, Entries: []fsm.Entry{{Index: uint64(i + 1), Time: probeEpoch, Data: []byte(step[0])}}})[0]
		if !strings.HasPrefix(string(r.Value)+r.Err, step[1]) {
			t.Errorf("%s gives %s %s", step[0], r.Value, r.Err)
		}
	}
}

func readFile(t testing.TB, path string) string {
	data, err := os.ReadFile(path)
	check(t, err)
	return string(data)
}
