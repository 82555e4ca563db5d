//go:build unix

package pluginsuite

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// isLostByItsDisk lets writes fail by a limit on the size of files: within a command that catches the error, and at the commit.
func isLostByItsDisk(t *testing.T, path probeProgram) {
	if _, err := exec.LookPath("prlimit"); err != nil {
		t.Skip(err)
	}
	p := path.start(t, all{"create table big (v)"})
	p.run("", "insert into t values (1, 1)")
	before, mark := p.rows(), fmt.Sprint(p.index)
	fill := func(megabytes int) do {
		return do{"try": all{numbers(megabytes) + "insert into big select zeroblob(1000000) from n"}}
	}
	for name, actions := range map[string]all{
		"it goes on":           {fill(100), do{"try": all{"insert into t values (3, 3)"}}},
		"it refuses":           {fill(100), do{"refuse": "too large"}},
		"a timer catches it":   {do{"timer": "k", "after": 0, "then": all{fill(100)}}},
		"it is in the commit":  {fill(2)},
		"it ends a nested one": {do{"try": all{do{"nested": all{fill(100)}}}}},
	} {
		run(t, ".", "prlimit", "--fsize=1000000", "--pid", strconv.Itoa(p.opened.Process.PID))
		got, err := p.batch(fsm.Batch{Entries: []fsm.Entry{p.entry("insert into t values (2, 2)"), p.entry(actions...), p.entry("select 1")}})
		if crash, ok := errors.AsType[*fsm.Crash](err); !ok || !errors.Is(err, fsm.ErrLost) || crash.Cause != fsm.ByDisk {
			t.Errorf("%s: got %q, %v, %#v", name, got, err, crash)
		}
		p.kill()
		if same(t, name, p.rows(), before); string(p.opened.Host) != mark {
			t.Errorf("%s: the mark is %q", name, p.opened.Host)
		}
	}
}

// keepsTheWALShort writes 150 MB while a snapshot holds the WAL, which must then shrink.
func keepsTheWALShort(t *testing.T, path probeProgram) {
	p := path.start(t, all{"create table big (v); insert into big values (1)"})
	p.run("", numbers(20)+"insert into big select zeroblob(1000000) from n") // more than the buffers on a snapshot's way hold
	held := p.capture(t.Context())
	for i := range 10 {
		p.run("", fmt.Sprintf("update big set v = zeroblob(%d) where rowid = 1", 15_000_000+i))
	}
	held.Release()
	eventually.True(t, "the WAL is short", func() bool {
		p.run("", "replace into t values (1, random())")
		return p.walBytes() < 64<<20
	})
	p.kill()
	p.ask("15000009", "select length(v) from big where rowid = 1")
}

// boundsTheWAL writes batches that each exceed the bound. None is answered before it is in the database's own file, so no two
// share the WAL. In keepsTheWALShort, a reader lifts the bound.
func boundsTheWAL(t *testing.T, path probeProgram) {
	const megabytes = 55
	p := path.start(t, all{"create table big (v)"})
	for i := range int64(3) {
		p.run("", numbers(megabytes)+"insert into big select zeroblob(1000000) from n")
		if file, wal := p.bytesOf("*.db"), p.walBytes(); file < (i+1)*megabytes*1e6 || wal > 64<<20 {
			t.Fatalf("after %d MB, the file has %d MB, and the WAL %d MB", (i+1)*megabytes, file/1e6, wal/1e6)
		}
	}
}

func (p *probe) walBytes() int64 { return p.bytesOf("*-wal") }

func (p *probe) bytesOf(pattern string) (bytes int64) {
	files, _ := filepath.Glob(filepath.Join(p.dir, pattern))
	for _, file := range files {
		if info, err := os.Stat(file); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}
