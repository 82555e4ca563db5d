package plugins

import (
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOutputIsLoggedThoughItNeverPausesAfterACrashReport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &output{log: slog.New(slog.DiscardHandler)}
		defer o.end()
		var reports, lines atomic.Int64
		listener := func(_ string, isCrash bool) {
			if isCrash {
				reports.Add(1)
			} else {
				lines.Add(1)
			}
		}
		o.listener.Store(&listener)
		o.stderr([]byte("Traceback (most recent call last):"))
		for range 4 * dumpTimeMax / dumpQuiet {
			time.Sleep(dumpQuiet / 2)
			o.stderr([]byte("still working"))
		}
		if reports.Load() != 1 || lines.Load() == 0 {
			t.Errorf("%d reports and %d other lines are logged", reports.Load(), lines.Load())
		}
	})
}

func TestTheAuthorsPartOfACrash(t *testing.T) {
	staged := "/data/run/p0/" + strings.Repeat("a", 64)
	deployed := "/data/run/p0/" + givenPrefix + strings.Repeat("a", 64)
	inLibrary := `  File "` + staged + `/shop/diarchy/plugin/_runner.py", line 6, in finish` + "\n    run(step)\n    ^^^\n"
	for dump, want := range map[string]string{
		`File "` + deployed + `/program/machine.py"`: `File "machine.py"`,
		"at add (" + deployed + "/machine.ts:3:1)":   "at add (machine.ts:3:1)",
		"Traceback:\n" + inLibrary + `  File "` + staged + `/shop/machine.py", line 4, in add` + "\n    1 / 0\nOops": "Traceback:\n  File \"machine.py\", line 4, in add\n    1 / 0\nOops",
		"Traceback:\n" + inLibrary + "Oops": "Traceback:\n  File \"diarchy/plugin/_runner.py\", line 6, in finish\n    run(step)\n    ^^^\nOops",
		"Error: oops\n    at add (" + staged + "/machine.ts:3:1)\n    at run (" + staged + "/diarchy/src/plugin/runner.ts:1:1)\n    at Socket.emit (node:events:5:2)": "Error: oops\n    at add (machine.ts:3:1)",
	} {
		if got := strings.TrimSpace(authorsPart(dump)); got != want {
			t.Errorf("got\n%s\nwant\n%s", got, want)
		}
	}
}
