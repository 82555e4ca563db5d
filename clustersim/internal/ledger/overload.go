package ledger

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// AddCost makes each command of a group take so much longer. A negative time takes that back.
func (l *Ledger) AddCost(group string, d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.costs[group] += d
}

// spendCommands waits as long as n commands take. A long batch ends soon after its cost was taken back.
func (m *Machine) spendCommands(ctx context.Context, n int) {
	for range n {
		m.l.mu.Lock()
		d := m.l.costs[m.group]
		m.l.mu.Unlock()
		if d == 0 || !notify.Sleep(ctx, d) {
			return
		}
	}
}

// Reject notes that every attempt of a command was rejected. No machine may have executed it, or do so later.
func (l *Ledger) Reject(command []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.rejected[string(command)] = true
	l.checkRejected(command)
}

// checkRejected is called with mu held.
func (l *Ledger) checkRejected(command []byte) {
	if es := l.executions[string(command)]; len(es) > 0 && l.rejected[string(command)] {
		l.fail(Rejected, "the command %q was rejected as busy, and executed as %s", command, es[0])
	}
}
