package hunt

import (
	"strings"
	"testing"
	"time"
)

func TestTheWatchdogCountsOnlyTheRunsOwnTime(t *testing.T) {
	for name, c := range map[string]struct {
		step sample // what each sample adds
		want string
	}{
		"starved":    {sample{cpu: time.Millisecond, isRunnable: true}, ""},
		"long":       {sample{cpu: time.Second, outputBytes: 1}, ""},
		"spinning":   {sample{cpu: samplePause, isRunnable: true}, "CPU time"},
		"deadlocked": {sample{}, "blocked"},
		"endless":    {sample{outputBytes: 1 << 20}, "more than 256 MiB"},
	} {
		var w watchdog
		now, got := c.step, ""
		for i := 0; i < int(time.Hour/samplePause) && got == ""; i++ {
			now.cpu += c.step.cpu
			now.outputBytes += c.step.outputBytes
			got = w.observe(now)
		}
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("a run that is %s: %q, expected %q", name, got, c.want)
		}
	}
}
