package verify

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/machine/outcome"
	"github.com/diarchy/diarchy/internal/machine/script"
)

const rejections = "rejections"

var errRejectionChanged = errors.New("it has changed the state, and a rejection undoes nothing: validate first")

var errUnequal = fmt.Errorf("%w: equal states write different snapshots", fsmtest.ErrNotApplicable)

// withRepeats adds the commands that are most often rejected: unusual ones, and second attempts.
func withRepeats(random *rand.Rand, list [][]byte) (all [][]byte) {
	for _, command := range list {
		all = append(append(all, withVariants(random, [][]byte{command})...), command)
	}
	return all
}

// checkRejections compares the snapshots before and after each rejected command.
func checkRejections(ctx context.Context, v *verifier, list [][]byte) (string, error) {
	if err := v.whyRejectionsAreSkipped(); err != nil {
		return "", err
	}
	m, err := v.processes.startOpened(ctx, plain)
	if err != nil {
		return "", err
	}
	defer m.Close()
	return "", v.watchRejections(ctx, m, list)
}

// whyRejectionsAreSkipped returns a fsmtest.ErrNotApplicable, or nil if the check applies.
func (v *verifier) whyRejectionsAreSkipped() error {
	switch {
	case v.opened.Capabilities.Durable:
		return fmt.Errorf("%w: the state is not in memory", fsmtest.ErrNotApplicable)
	case v.opened.Capabilities.RejectionsChangeState:
		return fmt.Errorf("%w: the state machine declares that rejections change its state", fsmtest.ErrNotApplicable)
	case v.unequal:
		return errUnequal
	}
	return nil
}

// watchRejections needs a machine that has executed nothing.
func (v *verifier) watchRejections(ctx context.Context, m openedMachine, list [][]byte) error {
	w := stateWatcher{m: m}
	if err := w.calibrate(ctx); err != nil {
		return err
	}
	for i, command := range list {
		rejection, err := w.send(ctx, command)
		if err == nil && rejection != "" {
			if !w.writesAlike(ctx) {
				return errUnequal
			}
			err = fmt.Errorf("%s is rejected with %.200q, but %w. If that is meant, %s (an older SDK needs 'diarchy plugin renew' first)",
				script.Shown(command), rejection, errRejectionChanged, v.processes.language.meansRejections)
		}
		if err != nil {
			return &fsmtest.Failure{Given: uint64(i + 1), Err: err}
		}
	}
	return nil
}

// A stateWatcher sends one command at a time. Its time stands still, so only that command can change the state.
type stateWatcher struct {
	m     openedMachine
	index uint64
	state []byte
}

// calibrate lets the machine store the time, and finds out whether it also stores the number of every command.
func (w *stateWatcher) calibrate(ctx context.Context) error {
	invalid := []byte("\xff is no command")
	var rejection string
	_, err := w.send(ctx, invalid)
	if err == nil {
		rejection, err = w.send(ctx, invalid)
	}
	switch {
	case errors.Is(err, fsm.ErrUnsupported):
		return fmt.Errorf("%w: the machine does not support snapshots", fsmtest.ErrNotApplicable)
	case err != nil: // other checks report that
		return fmt.Errorf("%w: %w", fsmtest.ErrNotApplicable, err)
	case rejection != "":
		return fmt.Errorf("%w: even an invalid command changes the snapshot", fsmtest.ErrNotApplicable)
	}
	return nil
}

// writesAlike reports whether the present state always gives the same snapshot. Only then does another snapshot
// prove another state. A small map in Go keeps its order in seven of eight tries, so a few would not do.
func (w *stateWatcher) writesAlike(ctx context.Context) bool {
	const tries = 200
	for range tries {
		if again, err := comparedStateOf(ctx, w.m); err != nil || !bytes.Equal(again, w.state) {
			return false
		}
	}
	return true
}

// send returns the text of the command's rejection, if the command has also changed the state.
func (w *stateWatcher) send(ctx context.Context, command []byte) (rejection string, err error) {
	const now = commandsFrom * int64(time.Second)
	w.index++
	before := w.state
	e := fsm.Entry{Index: w.index, Time: now, Data: command, Caller: w.m.crowd.Caller(w.index)}
	r, err := w.apply(ctx, fsm.Batch{Time: now, Entries: []fsm.Entry{e}})
	isRejected := r.Err != "" && r.Err != fsm.Later && !(outcome.Source{}).IsLost(r.Err)
	if isRejected && !bytes.Equal(before, w.state) {
		rejection = r.Err
	}
	if err == nil && w.m.opened.Capabilities.Ticks && r.Due != 0 && r.Due <= now {
		_, err = w.apply(ctx, fsm.Batch{Time: now}) // or these timers would fire with the next command
	}
	return rejection, err
}

func (w *stateWatcher) apply(ctx context.Context, b fsm.Batch) (fsm.Result, error) {
	results := resultsFor(b)
	err := applyInTime(ctx, w.m, b, results)
	if err == nil {
		w.state, err = comparedStateOf(ctx, w.m)
	}
	return results[0], err
}
