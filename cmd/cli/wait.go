package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/text/display"
)

const (
	progressEvery = time.Second
	// progressRepeated is how often a stage is shown again.
	progressRepeated = 10 * time.Second
	// lookTimeMin is enough for a status although some nodes do not answer.
	lookTimeMin = 5 * time.Second
)

// poll calls isDone at once, and then after each pause, until it returns true. It returns false if ctx ends first.
// It is for waits that have only a time limit, and no progress to show.
func poll(ctx context.Context, pause time.Duration, isDone func() bool) bool {
	for !isDone() {
		if !notify.Sleep(ctx, pause) {
			return false
		}
	}
	return true
}

// pollError repeats an attempt until it succeeds, or returns false for "again". When ctx ends, pollError returns the last
// error from before that, which says more than a timeout.
func pollError(ctx context.Context, pause time.Duration, attempt func() (again bool, err error)) (last error) {
	poll(ctx, pause, func() bool {
		again, err := attempt()
		if err == nil || last == nil || ctx.Err() == nil {
			last = err
		}
		return err == nil || !again
	})
	return last
}

// A wait runs a call that may take long. Meanwhile it looks at the cluster, shows the progress, and ends a call that makes
// none. timeout.go says what --timeout means to each command.
type wait struct {
	// limit is for the whole call, and patience for a time without progress. With 0 there is none.
	limit, patience time.Duration
	// look is never called concurrently, nor after run has returned.
	look func(context.Context) sight
	// every is the pause between looks, if not progressEvery. A shorter one grows to that.
	every time.Duration
	// out gets the stages. It may be nil.
	out io.Writer
}

// A sight is the result of one look.
type sight struct {
	// lacks is "" if the work advances. Otherwise it completes "gave up, because … for 30s".
	lacks string
	// stage is shown when it changes. detail, if set, is shown in its place, and may change at every look.
	stage, detail string
}

// A stalled error has ended a call for lack of progress. It wraps the call's error, which says whether that may have happened.
type stalled struct {
	lacks string
	after time.Duration
	err   error
}

func (s *stalled) Error() string { return fmt.Sprintf("gave up, because %s for %s", s.lacks, s.after) }
func (s *stalled) Unwrap() error { return s.err }

func isStalled(err error) bool {
	_, is := errors.AsType[*stalled](err)
	return is
}

func (w wait) run(ctx context.Context, call func(context.Context) error) error {
	if w.limit > 0 {
		limited, cancel := context.WithTimeout(ctx, w.limit)
		defer cancel()
		ctx = limited
	}
	if w.patience == 0 && w.out == nil {
		return call(ctx)
	}
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	var lacks string
	stop := notify.Go(ctx, func(ctx context.Context) {
		lacks = w.watch(ctx)
		giveUp()
	})
	err := call(ctx)
	if stop(); err != nil && lacks != "" {
		return &stalled{lacks, w.patience, err}
	}
	return err
}

// until is run for work that the cluster does by itself. It needs a patience, and ends when a look has made "done" true.
func (w wait) until(ctx context.Context, done func() bool) error {
	look := w.look
	ctx, end := context.WithCancel(ctx)
	defer end()
	w.look = func(ctx context.Context) sight {
		s := look(ctx)
		if done() {
			end()
		}
		return s
	}
	w.lookOnce(ctx)
	if err := w.run(ctx, func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }); !done() {
		return err
	}
	return nil
}

func (w wait) lookOnce(ctx context.Context) sight {
	ctx, cancel := context.WithTimeout(ctx, max(w.patience, lookTimeMin))
	defer cancel()
	return w.look(ctx)
}

// watch returns what has been lacking for too long, or "" when ctx has ended.
func (w wait) watch(ctx context.Context) (lacks string) {
	began, shown := time.Now(), ""
	advanced, shownAt := began, began
	for notify.Sleep(ctx, max(cmp.Or(w.every, progressEvery), min(time.Since(began)/10, progressEvery))) {
		s := w.lookOnce(ctx)
		switch {
		case ctx.Err() != nil:
			return ""
		case s.lacks == "":
			advanced = time.Now()
		case w.patience > 0 && time.Since(advanced) >= w.patience:
			return s.lacks
		}
		if w.out != nil && s.stage != "" && (s.stage != shown || time.Since(shownAt) >= progressRepeated) {
			shown, shownAt = s.stage, time.Now()
			fmt.Fprintf(w.out, "[%4.1fs] %s\n", time.Since(began).Seconds(), display.Cell(cmp.Or(s.detail, s.stage)))
		}
	}
	return ""
}
