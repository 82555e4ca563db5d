package verify

import (
	"context"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// clockPause is how much later the second process executes the commands.
const clockPause = time.Second

// ages are how old the commands are, in seconds. They are typical values for timeouts.
var ages = []time.Duration{
	0, 1, 2, 3, 5, 10, 15, 20, 30, 45, 60, 90, 120, 180, 300, 600, 900, 1200, 1800, 2700, 3600, 5400,
	2 * hour, 3 * hour, 4 * hour, 6 * hour, 8 * hour, 12 * hour, day, 36 * hour, 2 * day, 3 * day, 5 * day, 7 * day, 10 * day, 14 * day,
	21 * day, 28 * day, 30 * day, 31 * day, 45 * day, 60 * day, 90 * day, 100 * day, 120 * day, 180 * day, 365 * day, 730 * day,
}

const (
	hour = 3600
	day  = 24 * hour
)

// checkClock finds machines that compare stored times with the clock of their process. It
// is for systems on which processes cannot get different clocks. Two processes execute the
// same commands, the second process one second later. For each typical timeout (see ages),
// some commands reach that age within this second. So if the machine has such a timeout, the
// two processes give different answers.
func checkClock(ctx context.Context, v *verifier, list [][]byte) (string, error) {
	if v.varies(theClock) {
		return "", fmt.Errorf("%w: the other checks run with different clocks", fsmtest.ErrNotApplicable)
	}
	first, err := v.processes.startOpened(ctx, placeA)
	if err != nil {
		return "", err
	}
	defer first.Close()
	second, err := v.processes.startOpened(ctx, placeA)
	if err != nil {
		return "", err
	}
	defer second.Close()
	began := time.Now()
	date := func(i int) time.Time { // the oldest first
		at := float64(i) / float64(len(list)) * float64(len(ages))
		whole := int(at)
		return began.Add(-ages[len(ages)-1-whole] * time.Second).Add(time.Duration((at - float64(whole)) * float64(clockPause)))
	}
	var answers []fsm.Result
	err = feedDated(ctx, first, date, list, func(_ []fsm.Entry, results []fsm.Result) error {
		answers = append(answers, script.Copied(results)...)
		return nil
	})
	if err != nil {
		return "", err
	}
	if !notify.Sleep(ctx, clockPause) {
		return "", ctx.Err()
	}
	return "", feedDated(ctx, second, date, list, func(entries []fsm.Entry, results []fsm.Result) error {
		before := answers[:len(results)]
		answers = answers[len(results):]
		if err := fsmtest.SameResults(entries, before, results); err != nil {
			return fmt.Errorf("executed one second later: %w", err)
		}
		return nil
	})
}
