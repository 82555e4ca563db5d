//go:build unix

package pluginsuite

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

// endless never ends by itself.
var endless = numbers(1<<60) + "select count(*) from n, t"

func queryOf(actions ...any) fsm.Query {
	return fsm.Query{Data: []byte(toJSON(actions)), Time: probeEpoch}
}

type asyncQuerier interface {
	QueryAsync(context.Context, []fsm.Query, func(int, []byte, error))
}

// runsQueriesBeside has more rounds than a library runs queries at once, so each slow one must really end.
func runsQueriesBeside(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	p.run("", "insert into t values (1, 0)")
	async := p.Machine.(asyncQuerier)
	for round := range 5 {
		ctx, cancel := context.WithCancel(t.Context())
		slow, quick := make(chan error, 1), make(chan string, 2)
		queries := []fsm.Query{queryOf("select 1"), queryOf(endless), queryOf("select 1")}
		async.QueryAsync(ctx, queries, func(i int, answer []byte, err error) {
			if i == 1 {
				slow <- err
			} else {
				quick <- fmt.Sprint(string(answer), " ", err)
			}
		})
		for range 2 {
			if got := <-quick; got != "1 <nil>" {
				t.Errorf("a quick query beside the slow one gives %s", got)
			}
		}
		p.run("", "update t set v = v + 1")
		p.ask(fmt.Sprint(round+1), "select v from t")
		cancel()
		if err := <-slow; !errors.Is(err, context.Canceled) {
			t.Errorf("the slow query has ended with %v", err)
		}
	}

	old := p.rows()
	p.run("", "update t set v = 'later'")
	check(t, p.restore(old))
	p.ask("5", "select v from t")

	check(t, p.Close())
	if answer, err := p.Query(t.Context(), queryOf("select 1")); !errors.Is(err, fsm.ErrLost) {
		t.Errorf("a closed machine gives %q, %v", answer, err)
	}
}

// dropsAbandonedQueries leaves minutes of work behind, in queries of which none is slow.
func dropsAbandonedQueries(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	p.ask("1", "select 1")
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	queries := slices.Repeat([]fsm.Query{queryOf(numbers(50_000) + "select count(*) from n")}, 30_000)
	p.Machine.(asyncQuerier).QueryAsync(ctx, queries, func(int, []byte, error) { leave() })
	<-ctx.Done()
	next, cancel := context.WithTimeout(t.Context(), eventually.Patience)
	defer cancel()
	_, err := p.Query(next, queryOf("select 1"))
	check(t, err)
}

func answersWithoutReaders(t *testing.T, path probeProgram) {
	p := path.prepare(t, t.TempDir(), nil)
	p.beforeReader = func() error { return errors.New("no further process may start") }
	check(t, p.open())
	for i := range 3 {
		p.run("", "insert into t (id) values (null)")
		p.ask(fmt.Sprint(i+1), "select count(*) from t")
	}
}

func answersBeforeALateReader(t *testing.T, path probeProgram) {
	p := path.prepareWith(t, 0, t.TempDir(), nil)
	mayStart := make(chan struct{})
	defer close(mayStart)
	p.beforeReader = func() error {
		<-mayStart
		return nil
	}
	check(t, p.open())
	p.run("", "insert into t (id) values (null)")
	const queries = 3
	answers := make(chan string, queries)
	p.Machine.(asyncQuerier).QueryAsync(eventually.Context(t), slices.Repeat([]fsm.Query{queryOf("select count(*) from t")}, queries),
		func(_ int, answer []byte, err error) { answers <- fmt.Sprint(string(answer), " ", err) })
	for range queries {
		same(t, "the answer while no reader has started", <-answers, "1 <nil>")
	}
}

func showsFailedQueries(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	var isShown atomic.Bool
	p.Machine.(interface{ OnOutput(func(string, bool)) }).OnOutput(func(text string, _ bool) {
		if strings.Contains(text, "thrown") {
			isShown.Store(true)
		}
	})
	_, err := p.Query(t.Context(), queryOf(throw))
	failsWith(t, err, "thrown")
	eventually.True(t, "the author is shown the exception", isShown.Load)
}

// keepReading repeats a read until the returned function is called, which returns after the last.
func keepReading(read func()) (stop func()) {
	stopped := make(chan struct{})
	var reader sync.WaitGroup
	reader.Go(func() {
		for {
			select {
			case <-stopped:
				return
			default:
				read()
			}
		}
	})
	return func() {
		close(stopped)
		reader.Wait()
	}
}

func seesOneBatch(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	p.run("", "insert into t values (1, 0)")
	stop := keepReading(func() { p.run("", "update t set v = v + 1") })
	defer stop()
	for range 5 {
		got, err := p.Query(t.Context(), queryOf("select v from t", numbers(50_000)+"select count(*) from n", "select v from t"))
		if words := strings.Fields(string(got)); err != nil || len(words) != 3 || words[0] != words[2] {
			t.Errorf("got %q, %v", got, err)
		}
	}
}

// letsTheWALStartAnew has two readers, so that one of them is always on the WAL.
func letsTheWALStartAnew(t *testing.T, path probeProgram) {
	p := path.start(t, all{"create table big (v); insert into big values (1)"})
	short := numbers(100_000) + "select count(*) from n, big"
	defer keepReading(func() {
		if _, err := p.Query(t.Context(), queryOf(short)); err != nil {
			t.Error(err)
		}
	})()
	defer keepReading(func() {
		if _, err := p.opened.Select(t.Context(), fsm.Statement{Text: short, RowsMax: 1, BytesMax: 100}); err != nil {
			t.Error(err)
		}
	})()
	var longest int64
	for i := 0; longest < 1<<30; i++ {
		p.run("", fmt.Sprintf("update big set v = cast(printf('%%.1000000c', char(%d)) as blob)", 'A'+i%26))
		files, _ := filepath.Glob(filepath.Join(p.dir, "*-wal"))
		info, err := os.Stat(files[0])
		check(t, err)
		if info.Size() < longest || i > 300 && info.Size() < 100<<20 {
			return
		}
		longest = info.Size()
	}
	t.Errorf("the WAL has grown to %d MB", longest>>20)
}

// survivesNestedTexts gives SQLite's recursive functions texts at their limits and beyond. Any result will do.
func survivesNestedTexts(t *testing.T, path probeProgram) {
	p := path.start(t, nil)
	isInGo := strings.HasPrefix(p.opened.Process.Interpreter, "go")
	for _, depth := range []int{300, 490, 999, 1001, 20_000} {
		nest := func(open, middle, shut string) string {
			return "'" + strings.Repeat(open, depth) + middle + strings.Repeat(shut, depth) + "'"
		}
		arrays, objects := nest("[", "1", "]"), nest(`{"a":`, "1", "}")
		keys, places := "'$' || "+nest(".a", "", ""), "'$' || "+nest("[0]", "", "")
		calls := []string{
			"json(" + arrays + ")", "json(" + objects + ")", "json_valid(" + arrays + ")", "json_pretty(" + arrays + ")",
			"json(jsonb(" + objects + "))", "json_valid(jsonb(" + arrays + "), 8)", "json_patch(" + objects + ", " + objects + ")",
			"json_patch('{}', " + objects + ")", "json_extract(" + objects + ", " + keys + ")",
			"json_remove(" + arrays + ", " + places + ")",
			"(select count(fullkey) from json_tree(" + arrays + "))",
			"'a' regexp " + nest("(", "a", ")"),
		}
		pairs := min(depth, 499)
		text := "'" + strings.Repeat("ab", pairs) + "'"
		calls = append(calls, text+" like '"+strings.Repeat("%a", pairs)+"'", text+" glob '"+strings.Repeat("*[a]", pairs/2)+"'")
		if depth < 2000 || isInGo { // older builds of SQLite have no limit on a path, but a native stack
			calls = append(calls, "json_set('{}', "+keys+", 1)", "json_insert('[]', "+places+", 1)")
		}
		for _, call := range calls {
			if _, err := p.batch(fsm.Batch{Entries: []fsm.Entry{p.entry("select length(" + call + ")")}}); err != nil {
				t.Fatalf("%.40s of %d levels: %.300v", call, depth, err)
			}
		}
	}
	p.run("2995", "select length(json_set('{}', '$"+strings.Repeat(".a", 499)+"', 1))")
}

func BenchmarkReportInGo(b *testing.B)        { sqlInGo.benchReport(b) }
func BenchmarkReport_python(b *testing.B)     { sqlInPython.benchReport(b) }
func BenchmarkReport_typescript(b *testing.B) { sqlInTypeScript.benchReport(b) }

// benchReport measures the longest write during ten seconds without a report and with one, and the rate of quick
// queries from 64 callers: as a node asks them, and from the process that writes.
func (l sqlLanguage) benchReport(b *testing.B) {
	path := probeProgram(l.probe(b))
	start := func(dir string) *probe {
		p := path.prepare(b, dir, nil)
		check(b, p.open())
		p.run("", "insert into t values (1, 0)")
		p.ask("0", "select v from t")
		return p
	}
	p := start(b.TempDir())
	longestWrite := func(ctx context.Context) float64 {
		var longest time.Duration
		for ctx.Err() == nil {
			began := time.Now()
			p.run("", "update t set v = v + 1")
			longest = max(longest, time.Since(began))
			time.Sleep(time.Millisecond)
		}
		return longest.Seconds() * 1000
	}
	within := func(limit time.Duration) context.Context {
		ctx, cancel := context.WithTimeout(b.Context(), limit)
		b.Cleanup(cancel)
		return ctx
	}
	rate := func(p *probe) float64 {
		ctx, counts := within(3*time.Second), make(chan int)
		for range 64 {
			go func() {
				n := 0
				for q := queryOf("select v from t where id = 1"); ctx.Err() == nil; {
					if _, err := p.Query(b.Context(), q); err == nil {
						n++
					}
				}
				counts <- n
			}()
		}
		sum := 0
		for range 64 {
			sum += <-counts
		}
		return float64(sum) / 3
	}
	b.ReportMetric(rate(p), "queries/s")
	b.ReportMetric(rate(start("")), "queries/s-in-the-writer") // a machine without a directory has no readers
	b.ReportMetric(longestWrite(within(10*time.Second)), "ms-longest-write")
	report := within(10 * time.Second)
	go func() { _, _ = p.Query(report, queryOf(endless)) }()
	b.ReportMetric(longestWrite(report), "ms-longest-write-in-report")
}
