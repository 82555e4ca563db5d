package ledger

import (
	"context"
	"slices"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// A lengthening is a time that each capture of a group takes more. The group "" stands for all.
type lengthening struct {
	group string
	by    time.Duration
}

// LengthenCaptures makes a group's machines take so much longer for a capture, until the result is called.
func (l *Ledger) LengthenCaptures(group string, by time.Duration) (stop func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	this := &lengthening{group, by}
	l.lengthenings = append(l.lengthenings, this)
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.lengthenings = slices.DeleteFunc(l.lengthenings, func(x *lengthening) bool { return x == this })
	}
}

// spendCapture waits as long as a capture takes.
func (m *Machine) spendCapture(ctx context.Context) {
	var d time.Duration
	m.l.mu.Lock()
	for _, x := range m.l.lengthenings {
		if x.group == "" || x.group == m.group {
			d += x.by
		}
	}
	m.l.mu.Unlock()
	if d > 0 {
		notify.Sleep(ctx, d)
	}
}
