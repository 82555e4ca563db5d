//test:norace the agent is another process, and the other cases only repeat what packages server and framework test

package limits

import (
	"errors"
	"maps"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
)

// A limitCase tries one row. It has one of the two functions, or both.
type limitCase struct {
	// agent gets a process of its own, with default settings and little memory.
	agent func(r *row, a *agent)
	// bubble runs in a synctest bubble, and "why" says why a process is not enough.
	bubble func(r *row)
	why    string
	// unnamed says why the error does not name the row's setting.
	unnamed string
}

// cases returns all cases, by the first column of their rows.
func cases() map[string]limitCase {
	all := map[string]limitCase{}
	for _, part := range []map[string]limitCase{sizeCases, kvCases, sessionCases, roomCases, budgetCases, loadCases, followCases, waitingCases, timeCases, clusterCases} {
		maps.Copy(all, part)
	}
	return all
}

// row is a row of the table, and the test of it.
type row struct {
	*testing.T
	what    string
	n       int    // the first figure of the default: bytes, nanoseconds, a count, or the 4 of "1/4"; 0 for "none"
	setting string // what the error must name, if anything
	code    string // of the error, if there is one
	met     *atomic.Bool
}

var (
	link   = regexp.MustCompile(`\[([^]]*)\]\([^)]*\)`)
	figure = regexp.MustCompile(`^(?:none|(?:1/|one for each )?(\d[\d,]*)(?: (KiB|MiB|s|min|days)\b)?)`)
	quoted = regexp.MustCompile("^`([^`]+)`")
	units  = map[string]int64{"": 1, "KiB": 1 << 10, "MiB": 1 << 20, "s": int64(time.Second), "min": int64(time.Minute), "days": int64(24 * time.Hour)}
)

func readTable(t *testing.T) map[string]row {
	if strconv.IntSize < 64 {
		t.Skip("the figures need 64 bits")
	}
	page, err := os.ReadFile("../../../docs/reference/limits.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "| What | Default | Setting | Past it |\n|---|---|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	rows := map[string]row{}
	for line := range strings.Lines(link.ReplaceAllString(table, "$1")) {
		cells := strings.Split(line, "|")
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		if len(cells) != 6 {
			t.Fatalf("expected four columns: %s", line)
		}
		if strings.HasPrefix(cells[1], "**") {
			continue
		}
		m := figure.FindStringSubmatch(cells[2])
		if _, twice := rows[cells[1]]; m == nil || twice {
			t.Fatalf("expected a new row, whose default begins with a figure: %s", line)
		}
		n, _ := strconv.ParseInt(strings.ReplaceAll(m[1], ",", ""), 10, 64) // "none" is 0
		r := row{what: cells[1], n: int(n * units[m[2]]), met: new(atomic.Bool)}
		if m := quoted.FindStringSubmatch(cells[3]); m != nil && !strings.HasPrefix(m[1], "Config.") {
			r.setting = m[1]
		}
		if m := quoted.FindStringSubmatch(cells[4]); m != nil {
			r.code = m[1]
		}
		rows[r.what] = r
	}
	return rows
}

func TestEveryRowHasACase(t *testing.T) {
	rows, all := readTable(t), cases()
	for what, r := range rows {
		if _, ok := all[what]; !ok {
			t.Errorf("the row %q of docs/reference/limits.md has no case", what)
		}
		if r.code != "" && pb.RowOf(r.code).Code != r.code {
			t.Errorf("the row %q has the unknown error %q", what, r.code)
		}
	}
	for what, c := range all {
		if _, ok := rows[what]; !ok {
			t.Errorf("the case %q has no row in docs/reference/limits.md", what)
		}
		if c.agent == nil && c.bubble == nil || (c.bubble == nil) != (c.why == "") {
			t.Errorf("the case %q needs an agent, or a bubble and the reason for it", what)
		}
	}
}

func TestEveryLimitHolds_long(t *testing.T) {
	rows, from := readTable(t), newTemplate(t)
	for what, c := range cases() {
		r, ok := rows[what]
		if !ok {
			continue // TestEveryRowHasACase reports it
		}
		if c.unnamed != "" {
			r.setting = ""
		}
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			if c.bubble != nil {
				synctest.Test(t, func(t *testing.T) { c.bubble(r.in(t)) })
			}
			if c.agent != nil {
				a := startAgent(t, from)
				c.agent(r.in(t), a)
				a.checkServes()
			}
			if r.code != "" && !r.met.Load() && !t.Failed() {
				t.Errorf("the case has not met the error %s", r.code)
			}
		})
	}
}

func (r row) in(t *testing.T) *row {
	r.T = t
	return &r
}

func (r *row) duration() time.Duration { return time.Duration(r.n) }

// works ends the test after an error.
func (r *row) works(what string, err error) {
	r.Helper()
	if err != nil {
		r.Fatalf("%s: %.500v", what, err)
	}
}

// refused checks that an error is the row's. Any goroutine may call it.
func (r *row) refused(what string, err error) {
	r.Helper()
	switch {
	case err == nil || codeOf(err) != r.code:
		r.Errorf("%s: %.500v, but the table says %q", what, describe(err), r.code)
	case !strings.Contains(err.Error(), r.setting):
		r.Errorf("%s: the error does not name %s: %.500v", what, r.setting, err)
	default:
		r.met.Store(true)
	}
}

// edge tries a size at the limit, just past it, and at the given multiples of it.
func (r *row) edge(how string, try func(n int) error, times ...int) {
	r.Helper()
	r.works(how+", at the limit", try(r.n))
	r.refused(how+", past the limit", try(r.n+1))
	for _, x := range times {
		r.refused(how+", at "+strconv.Itoa(x)+" times the limit", try(x*r.n))
	}
}

// flood checks that many calls at once get the row's error. A call that gets no room is repeated.
func (r *row) flood(how string, calls int, try func() error) {
	r.Helper()
	atOnce(calls, calls, func(int) { r.refused(how+", many at once", patiently(try)) })
}

// within checks a measured figure.
func (r *row) within(what string, got, least, most int) {
	r.Helper()
	if got < least || got > most {
		r.Errorf("%s: %d, but by the table %d to %d", what, got, least, most)
	}
}

// codeOf returns "" for an error without a code.
func codeOf(err error) string {
	if e, ok := errors.AsType[*engine.Error](err); ok {
		return string(e.Code)
	}
	return ""
}

func describe(err error) string {
	if err == nil {
		return "no error"
	}
	return codeOf(err) + " (" + err.Error() + ")"
}
