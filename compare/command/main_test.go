package command

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/compare"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/vsrengine"
)

// TestWrongCommandLines: a wrong command line is refused before anything starts, and the
// error says what was expected.
func TestWrongCommandLines(t *testing.T) {
	mine := engine.Driver{Check: func(_ string, options map[string]string) error {
		if len(options) > 0 {
			return errors.New("it has no options")
		}
		return nil
	}}
	for line, want := range map[string]string{
		"--engines other":             `no engine "other": expected mine`,
		"--engines mine:fast":         "expected KEY=VALUE",
		"--engines mine:a=b":          "it has no options",
		"--fault rain":                `no fault "rain"`,
		"--rate fast":                 "expected operations a second, or auto",
		"--mix a --reads 3":           "leave --reads and --distribution out",
		"--clients none":              "invalid",
		"--duration 0s":               "expected more than 0",
		"now":                         "expected only flags",
		"--engines mine,mine":         "named twice",
		"--fault kill-leader":         "its nodes are in this process",
		"--rtt 20":                    "with its unit, such as 20ms",
		"--rtt 5ms,20ms":              "expected one time",
		"--rtt -5ms":                  "a round trip of -5ms: expected 0 to 500ms",
		"--rtt 20s":                   "expected 0 to 500ms",
		"--sync 1":                    "with its unit",
		"--iops -1":                   "expected at least 10",
		"--iops 100":                  "does not support engine.DiskFaults",
		"--sync -1ms":                 "a sync of -1ms",
		"--sync 1ms":                  "does not support engine.DiskFaults",
		"--loss 0.01":                 "with its sign, such as 1%",
		"--loss 150%":                 "expected 0 to 20 %",
		"--loss -1%":                  "expected 0 to 20 %",
		"--loss NaN%":                 "expected 0 to 20 %",
		"--nodes 1 --rtt 5ms":         "there is only one",
		"--nodes 1 --loss 1%":         "there is only one",
		"--rtt 80ms --duration 500ms": "at least 800ms",
		"--arrivals random":           "need a rate",
		"--arrivals bursts":           "expected steady or random",
		"--baseline /nowhere/":        "--baseline",
	} {
		var out, say strings.Builder
		err := run(t.Context(), map[string]engine.Driver{"mine": mine}, append([]string{"compare"}, strings.Fields(line)...), &out, &say)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, expected %q", line, err, want)
		}
	}
}

// TestFilesSurviveAClosedOutput: the terminal or the pipe may be gone when a long comparison ends.
func TestFilesSurviveAClosedOutput(t *testing.T) {
	reader, out := io.Pipe()
	_ = reader.Close()
	dir := t.TempDir()
	args := []string{"compare", "--rate", "50", "--duration", "100ms", "--repeat", "1", "--data-dir", t.TempDir(), "--out", dir}
	if err := run(t.Context(), map[string]engine.Driver{"vsr": vsrengine.Driver()}, args, out, out); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("%v, expected the error of the output", err)
	}
	if _, err := compare.Read(dir); err != nil {
		t.Error(err)
	}
}
