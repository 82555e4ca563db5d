package view

import (
	"sync"
	"sync/atomic"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// Latest holds the newest view. Its method Get takes no lock.
type Latest struct {
	now     atomic.Pointer[View]
	mu      sync.Mutex
	early   *View // the newest that OfferApplied has held back
	changed *notify.Signal

	unconfirmed atomic.Bool
}

// NewLatest begins with an empty view.
func NewLatest() *Latest {
	v := &Latest{changed: notify.New()}
	v.now.Store(New(0, &catalogue.State{Format: catalogue.Format}))
	return v
}

// Get never returns nil.
func (l *Latest) Get() *View { return l.now.Load() }

// Changed returns a channel that is closed when a newer view is stored, or the view is confirmed.
func (l *Latest) Changed() <-chan struct{} { return l.changed.Wait() }

// Doubt notes that the view is from before the node's restart, so it may lack any number of changes.
func (l *Latest) Doubt() { l.unconfirmed.Store(true) }

// Confirm notes that the catalogue of the system group's leader has been offered.
func (l *Latest) Confirm() {
	if l.unconfirmed.Swap(false) {
		l.changed.Raise()
	}
}

// InDoubt is true between Doubt and Confirm.
func (l *Latest) InDoubt() bool { return l.unconfirmed.Load() }

// Offer stores a view if it is newer than the present one.
func (l *Latest) Offer(incarnation uint32, s *catalogue.State) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.early; e != nil && e.Incarnation == incarnation {
		if l.early = nil; e.State.Number > s.Number {
			s = e.State
		}
	}
	l.store(incarnation, s)
}

// OfferApplied is Offer for the states that this node's replica of the system group goes through. After a
// recovery, its replay begins with old states, by which the node would start destroyed groups again. So
// the first view of a new incarnation must come from the leader.
func (l *Latest) OfferApplied(incarnation uint32, s *catalogue.State) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if incarnation > l.Get().Incarnation {
		l.early = &View{Incarnation: incarnation, State: s}
		return
	}
	l.store(incarnation, s)
}

func (l *Latest) store(incarnation uint32, s *catalogue.State) {
	if have := l.Get(); incarnation > have.Incarnation || incarnation == have.Incarnation && s.Number > have.State.Number {
		l.now.Store(New(incarnation, s))
		l.changed.Raise()
	}
}
