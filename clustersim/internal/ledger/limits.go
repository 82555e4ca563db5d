package ledger

import "time"

// ShortRetention is how long a group keeps its idempotency keys after the event ShortenKeys.
const ShortRetention = 5 * time.Second

// resultLimit is what the first machine that has served with an entry was told.
type resultLimit struct {
	history *history
	bytes   int
}

// SetLimits implements fsm.Limited.
func (m *Machine) SetLimits(commandBytes, resultBytes int) {
	m.Machine.SetLimits(commandBytes, resultBytes)
	m.resultBytes = resultBytes
}

// ResultLimit returns the limit of results with which an entry was executed, or 0 if its machines were told none.
func (l *Ledger) ResultLimit(e *Entry) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return e.limit.bytes
}

// compareLimit checks that all replicas execute a command with the same limit, which never falls. The caller holds mu.
func (l *Ledger) compareLimit(m *Machine) {
	e := m.at
	switch before := e.Parent.limit; {
	case m.history == nil:
	case before.history == m.history && before.bytes > m.resultBytes:
		l.fail(Agree, "%s has executed %s with result_bytes %d, and the command before it had %d", m, e, m.resultBytes, before.bytes)
	case e.limit.history == nil:
		e.limit = resultLimit{m.history, m.resultBytes}
	case e.limit.bytes != m.resultBytes:
		l.fail(Agree, "%s has executed %s with result_bytes %d, another replica with %d", m, e, m.resultBytes, e.limit.bytes)
	}
}
