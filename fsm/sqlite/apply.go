package sqlite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"strings"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/conn"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/format"
	"github.com/diarchy/diarchy/fsm/sqlite/internal/guard"
	"github.com/diarchy/diarchy/internal/machine/envelope"
	"github.com/diarchy/diarchy/internal/machine/portion"
)

// Apply implements [fsm.Machine]. The batch is one transaction, with a savepoint for each command, timer and
// notice. Every error is an [*fsm.Crash] that no command is to blame for.
func (m *Machine[C, R]) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	w := m.store.Writer()
	if err := w.Begin(); err != nil {
		return lost(err, fsm.InBatch, 0)
	}
	m.noticeFailure = ""
	entries := b.Entries
	if len(entries) == 0 {
		entries = []fsm.Entry{{Time: b.Time}}
	}
	overdue := map[string]bool{}
	for i, e := range entries {
		clear(overdue)
		t := turn[C, R]{m, ctx, w, &guard.Moment{Index: e.Index, Time: e.Time}, b.Seed.Generator(e), overdue}
		if !b.Seed.IsZero() {
			t.moment.Seeded = t.generator
		}
		if err := t.fireTimers(b.Late); err != nil {
			return lost(err, fsm.InTimer, 0)
		}
		var r fsm.Result
		var err error
		if len(b.Entries) == 0 {
			if err = t.notices(b.Notices); err != nil {
				return lost(err, fsm.InNotice, 0)
			}
		} else if r, err = t.command(e); err != nil {
			return lost(err, fsm.InCommand, e.Index)
		}
		r.Out, w.Outputs = w.Outputs, nil
		results[i] = r
	}
	results[len(entries)-1].Due = m.timers.due
	size, err := format.Size(w.Conn)
	if err == nil {
		err = m.indexTimers()
	}
	if err == nil {
		err = m.store.Commit(b.Host)
	}
	if err != nil {
		return lost(err, fsm.InBatch, 0)
	}
	m.size = size
	return nil
}

// A turn is the work for one entry or tick. The errors of its methods lose the machine.
type turn[C, R any] struct {
	*Machine[C, R]
	ctx       context.Context
	w         *guard.Guard
	moment    *guard.Moment
	generator *fsm.Generator
	// overdue has the keys of the timers that the turn has set for its own time, or earlier. They are no progress.
	overdue map[string]bool
}

// attempt runs the author's code in a savepoint. If that fails as it would on every replica, attempt undoes it and
// returns its error as failure.
func (t turn[C, R]) attempt(e fsm.Entry, work func(*Tx) error) (failure, _ error) {
	if err := t.w.Exec("savepoint step"); err != nil {
		return nil, err
	}
	outputs := len(t.w.Outputs)
	tx := &Tx{Entry: e, ctx: t.ctx, g: t.w, generator: t.generator, canSend: true, canTime: t.config.Timer != nil, overdue: t.overdue}
	if failure = tx.run(t.moment, work); failure != nil {
		if causeOf(failure) != fsm.ByException {
			return nil, failure
		}
		t.w.Outputs = t.w.Outputs[:outputs]
		if err := t.w.Exec("rollback to step"); err != nil {
			return nil, err
		}
	}
	if failure == nil && tx.setLate {
		t.timers.wantsIndex = true
	}
	err := t.w.Exec("release step")
	if err == nil && tx.setTimer {
		err = t.findDue()
	}
	return failure, err
}

func (t turn[C, R]) command(e fsm.Entry) (r fsm.Result, err error) {
	var before int64
	if e.Quota != 0 {
		if before, err = format.Size(t.w.Conn); err != nil {
			return r, err
		}
	}
	failure, err := t.attempt(e, func(tx *Tx) (err error) {
		if r, err = t.handle(tx); err != nil || e.Quota == 0 {
			return err
		}
		return e.CheckQuota(before, must(format.Size(t.w.Conn)))
	})
	if failure != nil {
		r = fsm.Result{Err: refusal(failure, e.Index)}
	}
	return r, err
}

func (t turn[C, R]) handle(tx *Tx) (r fsm.Result, err error) {
	e := tx.Entry
	command, err := t.config.Decode(e.Data)
	if err != nil {
		return r, err
	}
	answer, err := t.config.Handle(tx, command)
	check(t.w.Leave()) // now, so that a nested transaction that was left open takes no more with it
	if errors.Is(err, fsm.ErrLater) {
		return fsm.Result{Err: fsm.Later}, addWaiting(t.w, e, err)
	} else if err != nil {
		return r, err
	}
	r.Value, err = envelope.EncodeValue(answer)
	return r, err
}

func (t turn[C, R]) notices(all []fsm.Notice) error {
	for _, n := range all {
		withdrawn, err := dropCalls(t.w, n)
		if err != nil {
			return err
		}
		if t.config.Notice == nil {
			continue
		}
		failure, err := t.attempt(fsm.Entry{Time: t.moment.Time}, func(tx *Tx) error { return t.config.Notice(tx, n, withdrawn) })
		if err != nil {
			return err
		}
		if failure != nil {
			t.noticeFailure = fmt.Sprintf("caller %d: %.1000s", n.Caller, textOf(failure))
			report(failure, fmt.Sprintf("the notice about caller %d has failed and had no effect, but its calls are dropped", n.Caller))
		}
	}
	return nil
}

// refusal returns what the sender of a command that has failed is told. Replicas compare it, and the texts of
// panics and of SQLite's other errors differ with versions and addresses.
func refusal(failure error, index uint64) string {
	mistake, _ := errors.AsType[*conn.Error](failure)
	forbidden, _ := errors.AsType[guard.Forbidden](failure)
	_, isPanic := errors.AsType[*panicked](failure)
	if !isPanic && forbidden == "" && (mistake == nil || errors.Is(mistake, ErrConstraint)) {
		return textOf(failure)
	}
	report(failure, fmt.Sprintf("command %d has failed and had no effect", index))
	kind := "SQL"
	switch {
	case forbidden != "":
		return string(forbidden)
	case isPanic:
		kind = "panic"
	}
	return "the command has failed and had no effect: " + kind + "; the node's log has the details"
}

// textOf is never empty, which would look like success.
func textOf(err error) string { return cmp.Or(err.Error(), "refused without a reason") }

// report writes to the plugin's output. It prints a panic as the runtime does, so the node makes one record of it.
func report(failure error, what string) {
	if strings.Contains(fmt.Sprint(failure), "triggers nested too deep") {
		what += " (recursive triggers are on: limit one that updates its own table with UPDATE OF)"
	}
	if p, ok := errors.AsType[*panicked](failure); ok {
		log.Printf("%s:\n%v\n\n%s", what, p, p.stack)
	} else {
		log.Printf("%s: %v", what, failure)
	}
}

func causeOf(err error) fsm.CrashCause {
	if fault, ok := errors.AsType[*conn.Fault](err); ok {
		return fault.Cause
	}
	return portion.CauseOf(err)
}

func lost(err error, source fsm.CrashSource, command uint64) error {
	c := &fsm.Crash{Source: source, Cause: causeOf(err), Command: command, Text: err.Error()}
	if c.Cause == fsm.ByException { // in the library's own statement
		c.Cause = 0
	}
	if p, ok := errors.AsType[*panicked](err); ok {
		c.Stack = string(p.stack)
	}
	return c
}
