package dev

import (
	"sync"
	"time"
)

// news has what the terminal was last told about the user's project, for the page. It is safe for concurrent use.
type news struct {
	mu          sync.Mutex
	saveFailure string
	afresh      Afresh
}

// Afresh is the state of the last fresh start. It is zero before the first one.
type Afresh struct {
	IsBusy, HasFailed bool
	// Text is the outcome, and At its time.
	Text string
	At   time.Time
}

func (n *news) setSaveFailure(text string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.saveFailure = text
}

func (n *news) setAfresh(a Afresh) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.afresh = a
}

// SaveFailure returns why the groups do not run the project's present files, or "" if they do.
func (l *Lab) SaveFailure() string {
	n := &l.run.news
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.saveFailure
}

// Afresh returns the state of the last fresh start.
func (l *Lab) Afresh() Afresh {
	n := &l.run.news
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.afresh
}
