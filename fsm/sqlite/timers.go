package sqlite

import (
	"bytes"
	"encoding/json"
	"fmt"
	"time"

	"github.com/ncruces/go-sqlite3"

	"github.com/diarchy/diarchy/fsm"
)

const retryMax = time.Hour

// A timer that can be late is a row like any other, whose value begins with a space. So a library that knows no late
// timers fires it as an ordinary one. The index finds an ordinary timer behind any number of late ones.
const (
	lateMark      = " "
	isPunctual    = "substr(value, 1, 1) <> ' '"
	indexPunctual = "create index if not exists diarchy_timers_punctual on diarchy_timers (at, key) where " + isPunctual + ";"

	firstTimer         = "select key, at, value, failures from diarchy_timers order by at, key limit 1"
	firstPunctualTimer = "select key, at, value, failures from diarchy_timers where at <= ? and " + isPunctual + " order by at, key limit 1"
)

// watchFailing keeps the number of failing timers in a table of the connection, where it is rolled back with the rows.
const watchFailing = `
create temp table if not exists diarchy_failing as select count(*) timers from main.diarchy_timers where failures > 0;
create temp trigger if not exists diarchy_fails after update of failures on main.diarchy_timers when old.failures = 0
begin update diarchy_failing set timers = timers + 1; end;
create temp trigger if not exists diarchy_mends after delete on main.diarchy_timers when old.failures > 0
begin update diarchy_failing set timers = timers - 1; end`

// timerState is what a machine keeps of its timers.
type timerState struct {
	due     int64 // of the earliest timer; 0 for none
	failing fsm.FailingTimers
	// wantsIndex: the batch has set a late timer. The index is made only at its end, because after a change of the
	// schema a rollback ends all open statements, and that would show how commands are divided into batches.
	wantsIndex bool
}

// Timers are like [fsm.Timers], but rows of the table diarchy_timers, which SQL may read. Config.Timer gets them
// by time, and then by key.
type Timers struct{ tx *Tx }

// Timers returns the machine's timers.
func (tx *Tx) Timers() Timers { return Timers{tx} }

// Set sets a timer for a time in Unix nanoseconds. It replaces one with the same key. It panics if the value
// cannot be written as JSON.
func (t Timers) Set(key string, at int64, value any) { t.set(key, at, "", value) }

// SetLate is like Set, for a timer that can be late, such as a renewal or a reminder. Commands with a later time
// may come before it, so they need not wait when many are due at once.
func (t Timers) SetLate(key string, at int64, value any) {
	t.set(key, at, lateMark, value)
	if t.tx.setLate = true; !t.tx.canSend { // a migration or an import, which is in no batch
		check(t.tx.g.Exec(indexPunctual))
	}
}

func (t Timers) set(key string, at int64, mark string, value any) {
	w := t.tx.writer()
	if !t.tx.canTime {
		panic("sqlite: for timers, the machine needs Config.Timer")
	}
	t.tx.setTimer = true
	check(w.Exec("replace into diarchy_timers values (?, ?, ?, 0)", key, max(at, 1), mark+string(must(json.Marshal(value)))))
	if t.tx.overdue != nil && at <= t.tx.Time {
		t.tx.overdue[key] = true
	}
}

// Cancel removes a timer, and reports whether it was set.
func (t Timers) Cancel(key string) bool {
	t.tx.setTimer = true
	return must(t.tx.writer().Changes("delete from diarchy_timers where key = ?", key))
}

// Get returns a timer that has not fired yet.
func (t Timers) Get(key string) (timer fsm.Timer[json.RawMessage], ok bool) {
	check(t.tx.reader().Each("select key, at, value from diarchy_timers where key = ?", func(row *sqlite3.Stmt) {
		timer, ok = timerOf(row), true
	}, key))
	return timer, ok
}

// Len is the number of timers that are set.
func (t Timers) Len() int { return int(must(t.tx.reader().Int("select count(*) from diarchy_timers"))) }

func timerOf(row *sqlite3.Stmt) fsm.Timer[json.RawMessage] {
	value := bytes.TrimPrefix(row.ColumnBlob(2, nil), []byte(lateMark))
	return fsm.Timer[json.RawMessage]{Key: row.ColumnText(0), At: row.ColumnInt64(1), Value: value}
}

// watchTimers begins with the timers of a new database.
func (m *Machine[C, R]) watchTimers() error {
	if m.timers = (timerState{}); m.config.Timer == nil {
		return nil
	}
	if err := m.store.Writer().Script(watchFailing); err != nil {
		return err
	}
	return m.findDue()
}

// findDue is called after timers have changed. A version without a handler leaves its timers to a later one.
func (m *Machine[C, R]) findDue() error {
	if m.config.Timer == nil {
		return nil
	}
	return m.store.Writer().Each("select (select min(at) from diarchy_timers), timers from diarchy_failing", func(row *sqlite3.Stmt) {
		m.timers.due, m.timers.failing.Count = row.ColumnInt64(0), row.ColumnInt64(1)
	})
}

// indexTimers is called at the end of a batch.
func (m *Machine[C, R]) indexTimers() error {
	if !m.timers.wantsIndex {
		return nil
	}
	m.timers.wantsIndex = false
	return m.store.Writer().Exec(indexPunctual)
}

type dueTimer struct {
	fsm.Timer[json.RawMessage]
	failures int64
}

// nextTimer returns the timer that fires next, or nil. It counts a late one off.
func (t turn[C, R]) nextTimer(late *fsm.Late) (next *dueTimer, err error) {
	if t.timers.due == 0 || t.timers.due > t.moment.Time {
		return nil, nil
	}
	read := func(row *sqlite3.Stmt) { next = &dueTimer{timerOf(row), row.ColumnInt64(3)} }
	if late.Wait {
		if err = t.w.Each(firstPunctualTimer, read, t.moment.Time); next != nil || err != nil || late.Fire <= 0 {
			return next, err
		}
		late.Fire--
	}
	err = t.w.Each(firstTimer, read)
	return next, err
}

func (t turn[C, R]) fireTimers(late fsm.Late) error {
	for {
		timer, err := t.nextTimer(&late)
		if timer == nil || err != nil {
			return err
		}
		t.generator.EnterTimer(timer.Key, timer.At)
		isProgress := !t.overdue[timer.Key]
		failure, err := t.attempt(fsm.Entry{Time: t.moment.Time}, func(tx *Tx) error {
			tx.Timers().Cancel(timer.Key)
			return t.config.Timer(tx, timer.Timer)
		})
		if failure != nil && err == nil {
			err = t.putOff(timer.Key, timer.failures, failure)
		}
		if err != nil {
			return err
		}
		if isProgress {
			fsm.TimersFired(t.ctx, 1)
		}
	}
}

func (t turn[C, R]) putOff(key string, failures int64, failure error) error {
	wait := min(time.Second<<min(failures, 12), retryMax)
	report(failure, fmt.Sprintf("the timer %.200q has failed and had no effect; attempt %d is in %d s", key, failures+2, wait/time.Second))
	t.timers.failing.Newest = fmt.Sprintf("the timer %.200q: %.1000s", key, textOf(failure))
	if err := t.w.Exec("update diarchy_timers set at = ?, failures = ? where key = ?", t.moment.Time+int64(wait), failures+1, key); err != nil {
		return err
	}
	return t.findDue()
}
