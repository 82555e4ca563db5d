package history

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/text/mark"
)

const patience = time.Minute

// play records a script. "put k a" is an operation that is answered before the next begins, and
// "get k = a" has an answer. The answer "?" never arrives. "(get k = a" only begins, and ")"
// ends the oldest of such operations. "cas k a b" changes a to b. "-" is the empty value.
func play(script string) *History {
	h := new(History)
	var running []func()
	for client, line := range strings.Split(script, "; ") {
		if line == ")" {
			running[0]()
			running = running[1:]
			continue
		}
		line, slow := strings.CutPrefix(line, "(")
		request, answer, _ := strings.Cut(line, " = ")
		call := h.Begin(client, inputOf(strings.Fields(request)))
		number, _ := strconv.ParseInt(answer, 10, 64)
		end := func() {
			call.Answered(Output{Value: strings.Trim(answer, "-"), Number: number, Refused: answer == "refused"})
		}
		switch {
		case answer == "?":
			call.Unanswered()
		case slow:
			running = append(running, end)
		default:
			end()
		}
	}
	return h
}

func inputOf(words []string) Input {
	in := Input{Key: words[1]}
	for in.Kind.String() != words[0] {
		in.Kind++
	}
	switch in.Kind {
	case Put:
		in.Value = words[2]
	case CAS:
		in.Expect, in.Value = strings.Trim(words[2], "-"), words[3]
	}
	return in
}

func TestCorrectHistoriesAreAccepted(t *testing.T) {
	for name, script := range map[string]string{
		"a read returns the last write":         "get k = -; put k a; get k = a",
		"keys are independent":                  "put k a; put l b; get k = a; add m = 1; add n = 1",
		"reads during a write":                  "(put k a; get k = -; get k = a; )",
		"concurrent writes in either order":     "(put k a; put k b; ); get k = a; (put l a; put l b; ); get l = b",
		"a slow read returns an old value":      "put k a; (get k = a; put k b; )",
		"an unanswered write takes effect late": "put k a = ?; put k b; get k = b; get k = a",
		"an unanswered write has no effect":     "put k a = ?; get k = -",
		"unanswered reads":                      "put k a; get k = ?; add n = 1; count n = ?",
		"a cas that matches":                    "cas k - a; cas k a b; get k = b",
		"a cas refused on another value":        "put k c; cas k a b = refused; get k = c",
		"an unanswered cas takes effect":        "put k a; cas k a b = ?; get k = b",
		"an unanswered cas never matches":       "put k c; cas k a b = ?; get k = c",
		"a counter":                             "count n = 0; add n = 1; add n = 2; count n = 2",
		"an unanswered add takes effect late":   "add n = ?; add n = 1; add n = 3",
		"an unanswered add has no effect":       "add n = ?; count n = 0",
	} {
		if v := play(script).Check(patience); v != Linearizable {
			t.Errorf("%s: %s is %s", name, script, v)
		}
	}
}

func TestWrongHistoriesAreRefused(t *testing.T) {
	for name, script := range map[string]string{
		"a lost write":                          "put k a; get k = -",
		"a stale read":                          "put k a; put k c; get k = a",
		"a value that nobody wrote":             "get k = a",
		"a value of another key":                "put k a; get l = a",
		"a read of the future":                  "get k = a; put k a",
		"a fault in the last of several keys":   "put k a; get k = a; put l a; get l = -",
		"reads go back during a write":          "(put k a; get k = a; get k = -; )",
		"readers disagree on an order":          "(put k a; put k b; ); get k = a; get k = b",
		"an unanswered write disappears":        "put k a = ?; get k = a; get k = -",
		"an unanswered write happens early":     "get k = a; put k a = ?",
		"an unanswered write happens twice":     "put k a = ?; get k = a; put k b; get k = a",
		"a cas succeeds on another value":       "put k c; cas k a b",
		"a cas is refused although it matches":  "put k a; cas k a b = refused",
		"a refused cas takes effect":            "put k c; cas k a b = refused; get k = b",
		"a lost cas":                            "put k a; cas k a b; get k = a",
		"two cas win the same value":            "put k a; (cas k a b; cas k a c; )",
		"an unanswered cas ignores its value":   "put k c; cas k a b = ?; get k = b",
		"a command is executed twice":           "add n = 1; add n = 3",
		"two commands have the same result":     "add n = 1; add n = 1",
		"concurrent commands have one result":   "(add n = 1; add n = 1; )",
		"a lost add":                            "add n = 1; count n = 0",
		"a counter grows by itself":             "add n = 1; count n = 2",
		"an unanswered add is executed twice":   "add n = ?; count n = 2",
		"an unanswered add is undone":           "add n = ?; count n = 1; count n = 0",
		"an unanswered read excuses no failure": "put k a; get k = ?; get k = -",
	} {
		if v := play(script).Check(patience); v != NotLinearizable {
			t.Errorf("%s: %s is %s", name, script, v)
		}
	}
}

// Concurrent clients of a correct store record a correct and complete history.
func TestConcurrentClients(t *testing.T) {
	var h History
	var store sync.Mutex
	var counter int64
	var clients sync.WaitGroup
	for client := range 4 {
		clients.Go(func() {
			for range 200 {
				call := h.Begin(client, Input{Kind: Add, Key: "n"})
				store.Lock()
				counter++
				out := Output{Number: counter}
				store.Unlock()
				call.Answered(out)
			}
		})
	}
	clients.Wait()
	if v := h.Check(patience); v != Linearizable || h.Len() != 800 {
		t.Errorf("%d operations are %s", h.Len(), v)
	}
}

// watchedTest collects the errors of a test.
type watchedTest struct {
	dir, errors string
}

func (*watchedTest) Helper()               {}
func (w *watchedTest) ArtifactDir() string { return w.dir }
func (w *watchedTest) Errorf(format string, args ...any) {
	w.errors += fmt.Sprintf(format, args...)
}

func TestVerify(t *testing.T) {
	// To refuse the last read, a check must try each of the 2^60 subsets of the writes.
	endless := ""
	for i := range 60 {
		endless += fmt.Sprintf("put k v%d = ?; ", i)
	}
	for _, c := range []struct {
		script string
		within time.Duration
		want   string
	}{
		{"put k a; get k = a", patience, ""},
		{"put k a; get k = -", patience, mark.Unsafe + "round 1: the history of 2 operations is not linearizable"},
		{endless + "get k = a", time.Millisecond, "round 1: the history of 61 operations is undecided"},
	} {
		w := &watchedTest{dir: t.TempDir()}
		play(c.script).Verify(w, "round 1", c.within)
		got, _, _ := strings.Cut(w.errors, ";")
		_, err := os.Stat(filepath.Join(w.dir, "history.html"))
		if drawn := err == nil; got != c.want || drawn != (c.want != "") {
			t.Errorf("errors: %q, drawn: %t; expected %q", w.errors, drawn, c.want)
		}
	}
}
