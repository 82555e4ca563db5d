package ledger

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// errCannotLoad is what a version says of a backup that does not suit it.
var errCannotLoad = errors.New("this version cannot load that state")

// Loading changes how the machines of a group load states.
type Loading struct {
	Group string
	Takes time.Duration
	// Machine is the version whose loads are recorded. It cannot load the state after the entry Refuses, which may be nil.
	Machine string
	Refuses *Entry
	// IsLarge makes the group's states count for LargeStates. Twice, which may be nil, hears of a node that has finished
	// loading one beside another.
	IsLarge bool
	Twice   func(node string)

	loads []Load
}

// A Load is a state that a node has given to Loading.Machine.
type Load struct {
	Node   string
	Number uint64
}

// ChangeLoading begins a Loading. The result ends it.
func (l *Ledger) ChangeLoading(how Loading) (stop func() []Load) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.loadings = append(l.loadings, &how)
	return func() []Load {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.loadings = slices.DeleteFunc(l.loadings, func(x *Loading) bool { return x == &how })
		return how.loads
	}
}

// spendLoad waits as long as a load takes, and returns an error if the machine cannot load the state after an entry.
func (m *Machine) spendLoad(ctx context.Context, serial, number uint64) (err error) {
	var d time.Duration
	var twice func(string)
	m.l.mu.Lock()
	m.holdState()
	for _, how := range m.l.loadings {
		if how.Group != m.group {
			continue
		}
		if how.Twice != nil {
			twice = how.Twice
		}
		if d += how.Takes; VersionOf(how.Machine) == m.version {
			how.loads = append(how.loads, Load{m.node, number})
			if how.Refuses != nil && uint64(how.Refuses.serial) == serial {
				err = errCannotLoad
			}
		}
	}
	m.l.mu.Unlock()
	if d > 0 {
		notify.Sleep(ctx, d)
	}
	if twice != nil && ctx.Err() == nil && m.l.LargeStates(m.node) > 1 {
		twice(m.node)
	}
	return err
}

// holdState is called under the ledger's mutex.
func (m *Machine) holdState() {
	if !slices.Contains(m.l.holders, m) {
		m.l.holders = append(m.l.holders, m)
	}
}

// Close implements fsm.Machine.
func (m *Machine) Close() error {
	m.l.mu.Lock()
	m.l.holders = slices.DeleteFunc(m.l.holders, func(other *Machine) bool { return other == m })
	m.l.mu.Unlock()
	return m.Machine.Close()
}

// LargeStates returns how many copies of the state of one group with Loading.IsLarge a node has at most.
func (l *Ledger) LargeStates(node string) (most int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, how := range l.loadings {
		copies := 0
		for _, m := range l.holders {
			if how.IsLarge && m.group == how.Group && m.node == node && m.alive() {
				copies++
			}
		}
		most = max(most, copies)
	}
	return most
}
