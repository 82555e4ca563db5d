package fsmtest

import (
	"errors"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// A Replica runs one machine as a host would. It is for the tests that the machine's author
// writes. It numbers commands from 1. Its time changes only when the test sets it. It is not
// safe for concurrent use.
type Replica struct {
	// Index is the number of the last command; the next command gets Index+1. Time is the
	// time that the next command or query gets. The test may advance it.
	Index uint64
	Time  time.Time
	// Quota is the quota that the next command gets; 0 for none.
	Quota int64

	t testing.TB
	m fsm.Machine
}

// Start opens m and closes it at the end of the test. If Open or a later Apply returns an
// error, the test fails at once.
func Start(t testing.TB, m fsm.Machine) *Replica {
	t.Helper()
	if _, err := m.Open(t.Context()); err != nil {
		t.Fatalf("open the machine: %v", err)
	}
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Errorf("close the machine: %v", err)
		}
	})
	return &Replica{Time: time.Unix(0, firstTime).UTC(), t: t, m: m}
}

// Propose executes one command. The error is the machine's application error.
func (r *Replica) Propose(command string) (answer string, err error) {
	r.t.Helper()
	r.Index++
	now, results := r.Time.UnixNano(), make([]fsm.Result, 1)
	b := fsm.Batch{Time: now, Entries: []fsm.Entry{{Index: r.Index, Time: now, Data: []byte(command), Quota: r.Quota}}}
	if err := r.m.Apply(r.t.Context(), b, results); err != nil {
		r.t.Fatalf("command %d, %q, lost the machine: %v", r.Index, command, err)
	}
	if results[0].Err != "" {
		err = errors.New(results[0].Err)
	}
	return string(results[0].Value), err
}

// Query sends one query.
func (r *Replica) Query(query string) (answer string, err error) {
	v, err := r.m.Query(r.t.Context(), fsm.Query{Data: []byte(query), Index: r.Index, Time: r.Time.UnixNano()})
	return string(v), err
}
