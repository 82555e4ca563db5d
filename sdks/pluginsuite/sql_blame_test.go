//go:build unix

package pluginsuite

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"syscall"
	"testing"

	"github.com/diarchy/diarchy/fsm"
)

// badArguments are the only numbers of the system that are the command's fault.
var badArguments = map[string]syscall.Errno{
	"EINVAL": syscall.EINVAL, "EDOM": syscall.EDOM, "ERANGE": syscall.ERANGE, "EOVERFLOW": syscall.EOVERFLOW,
	"EILSEQ": syscall.EILSEQ, "ENAMETOOLONG": syscall.ENAMETOOLONG, "EISDIR": syscall.EISDIR, "ENOTDIR": syscall.ENOTDIR,
}

func TestTheManualHasTheRule(t *testing.T) {
	manual := readFile(t, "../../docs/developing/crashes.md")
	for name := range badArguments {
		if !strings.Contains(manual, "`"+name+"`") {
			t.Errorf("it lacks %s", name)
		}
	}
}

// knowsWhoseFaultItIs checks the rule of docs/developing/crashes.md. Machines in memory use the same code.
func knowsWhoseFaultItIs(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	const write = "insert into t values (1, 1)"
	before, full := p.rows(), do{"errno": syscall.ENOSPC}
	p.run(thrown, write, do{"errno": 0})
	for _, number := range badArguments {
		p.run(thrown, write, do{"errno": number})
	}
	p.run("error: no", write, do{"refuse": "no", "because": all{full}})
	p.run("error: no", write, do{"refuse": "no", "because": all{do{"errno": syscall.ENOMEM}}})
	p.run("error: no", write, do{"refuse": "no", "because": all{do{"nested": all{full}}}})
	for number, want := range map[syscall.Errno]fsm.CrashCause{
		syscall.ENOMEM: fsm.ByMemory, syscall.ENOSPC: fsm.ByDisk, syscall.ENOENT: fsm.ByDisk, syscall.EMFILE: fsm.ByDisk,
	} {
		got, err := p.batch(fsm.Batch{Entries: []fsm.Entry{p.entry(write, do{"errno": number})}})
		if crash, ok := errors.AsType[*fsm.Crash](err); !ok || crash.Cause != want {
			t.Errorf("%v: got %q, %v, %#v", number, got, err, crash)
		}
		p.kill()
	}
	same(t, "the state", p.rows(), before)
}

// keepsCountersFromRunningOut tries each way to SQLITE_FULL on a disk that has room.
func keepsCountersFromRunningOut(t *testing.T, path probeProgram) {
	const limit, refused = int64(9223372036000000000), "error: ids above 9223372036000000000 are not allowed…"
	p := path.start(t, all{
		`create table "it's" (name integer primary key AutoIncrement, v unique); insert into "it's" values (1, 'taken')`,
		`create table plain (id integer primary key, "autoincrement", no_autoincrement default 'autoincrement') -- autoincrement`,
		// Earlier libraries let a counter come to its end.
		`create table ended (id integer primary key autoincrement, v unique);
		insert or ignore into ended values (1, 1), (9223372036854775807, 1)`,
	})
	insert := func(rows string, ids ...any) string {
		return fmt.Sprintf(`insert into "it's" values `+rows+" on conflict do nothing", ids...)
	}
	last := int64(math.MaxInt64)
	p.run("error: the largest rowid is not allowed…", insert("(%d, 'taken')", last))
	p.run(refused, insert("(%d, 'taken'), (null, 'taken'), (null, 'new')", last-1))
	p.run(refused, fmt.Sprintf(`update "it's" set name = %d`, last-1), insert("(null, 'taken'), (null, 'new')"))
	p.run("2", insert("(null, 'new')"), "select last_insert_rowid()")
	p.run(fmt.Sprint(limit), insert("(%d, 'taken')", limit-1), insert("(null, 'last')"), "select last_insert_rowid()")
	p.run(refused, `delete from "it's"`, insert("(null, 'more')"))
	p.run("caught 7", do{"try": all{insert("(null, 'more')")}}, insert("(7, 'more')"), "select last_insert_rowid()")

	p.run(refused, "insert into ended (v) values (2)")
	p.run("", "insert into ended values (2, 2)")
	p.run("", fmt.Sprintf("insert into plain (id) values (%d), (null)", last-2))
}
