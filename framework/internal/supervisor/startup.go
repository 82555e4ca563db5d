package supervisor

import (
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/internal/datadir"
)

// A node that starts opens its replicas a few at a time. If a thousand groups held their elections at
// once, the elections would delay each other beyond their timeouts, and would have to be repeated.
// All nodes use the order of the groups' ids. So if they start together, the replicas of a group
// start at about the same time.

const (
	// opensAtOnce is the number of replicas that a starting node opens at the same time.
	opensAtOnce = 8
	// slowOpen is the time after which a replica no longer delays the next one. It may have a long
	// log, or its disk or its plugin may hang.
	slowOpen = 250 * time.Millisecond
)

// StartStored starts the replicas that the data directory holds. The system group is the first.
func (sup *Supervisor) StartStored(records []datadir.Record) {
	var all []*Replica
	system := sup.cfg.Identity.SystemID()
	for _, record := range records {
		switch {
		case record.Removed:
		case record.Group.ID == system:
			all = slices.Insert(all, 0, sup.newReplica(record))
		default:
			all = append(all, sup.newReplica(record))
		}
	}
	sup.table.Store(newTable(all))
	var last [opensAtOnce]chan struct{}
	for i, r := range all {
		previous, opened := last[i%opensAtOnce], make(chan struct{})
		last[i%opensAtOnce] = opened
		go r.runAfter(previous, sync.OnceFunc(func() { close(opened) }))
	}
	sup.cfg.Changed.Raise()
}

// runAfter runs the replica once "previous" is closed, or at once if that is nil. It calls "next"
// when the next replica may be opened.
func (r *Replica) runAfter(previous <-chan struct{}, next func()) {
	defer next()
	if previous != nil {
		select {
		case <-previous:
		case <-r.lifetime.Done():
		}
	}
	if r.isStopping() || r.cfg.Running.Err() != nil {
		close(r.done)
		return
	}
	defer time.AfterFunc(slowOpen, next).Stop()
	r.run(r.cfg.Running, next)
}
