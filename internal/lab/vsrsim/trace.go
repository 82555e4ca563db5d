package vsrsim

import (
	"fmt"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// EventKind is the type of an [Event].
type EventKind uint8

// The kinds of event. Replica is where the event happens, unless stated otherwise.
const (
	Started   EventKind = iota // a process started
	Refused                    // a process did not start because it is no longer a member
	Crashed                    // a process ended
	Paused                     // a process still exists, but does nothing until Resumed
	Resumed                    // a paused process continues
	Cut                        // messages from Replica no longer reach Peer
	Joined                     // all links work again
	Sent                       // a message from Replica to Peer; ID pairs it with its arrival
	Arrived                    // a message from Peer at Replica, sent at SentAt
	Dropped                    // a message from Replica to Peer was lost
	InView                     // Replica has entered View with Phase
	Flushed                    // writes became durable; the field Op holds the last write's Ticket
	Committed                  // Replica was the first to apply Op
	Acked                      // a client's command in Op was acknowledged
	Answered                   // a read returned the state after Op
	Taken                      // a snapshot of the state after Op was taken
	Installed                  // a snapshot of the state after Op was installed
	Damaged                    // on Replica's disk, the log entry Op or the snapshot at Op was damaged
	Wiped                      // a disk was erased
	Changed                    // a membership change of Peer was requested
	Handed                     // Replica was asked to transfer the role of primary to Peer
	Healed                     // the second phase of the run begins (live.go)
	Left                       // Replica stays broken in the second phase of the run
	Failed                     // a check failed
	Filled                     // a disk is full
	Emptied                    // a disk has room again
	eventKinds
)

var eventNames = [eventKinds]string{
	"start", "refused", "crash", "pause", "resume", "cut", "joined", "send", "arrive", "drop", "view", "flush", "commit",
	"ack", "read", "snapshot", "install", "damage", "wipe", "change", "transfer", "HEALED", "left-out", "FAILED", "full", "room",
}

func (k EventKind) String() string { return eventNames[k] }

// Event is something that happened in a run.
type Event struct {
	At      uint64 // microticks, 1000 to a tick
	Kind    EventKind
	Replica vsr.ID
	Peer    vsr.ID
	Message vsr.Kind
	Phase   vsr.Phase
	View    vsr.View
	Op      vsr.Op
	ID      uint64 // identifies a message in Sent, Arrived and Dropped; its duplicates have the same ID
	SentAt  uint64
}

// String returns the event as one line with fixed columns: time, kind, replica, peer,
// message or phase, view, op. A message's line ends with its ID and its time in flight.
func (e *Event) String() string {
	what := ""
	switch e.Kind {
	case Sent, Arrived, Dropped:
		what = e.Message.String()
	case InView:
		what = e.Phase.String()
	}
	s := fmt.Sprintf("%7d.%03d %-8s %3s %3s %-16s %8s %7d", e.At/microticks, e.At%microticks, e.Kind,
		column(e.Replica), column(e.Peer), what, e.View, e.Op)
	switch e.Kind {
	case Sent, Dropped:
		s += fmt.Sprintf("  #%d", e.ID)
	case Arrived:
		s += fmt.Sprintf("  #%d +%d", e.ID, e.At-e.SentAt)
	}
	return s
}

func column(id vsr.ID) string {
	if id == 0 {
		return "-"
	}
	return fmt.Sprint(uint64(id))
}

// note adds an event to the running hash and reports it to the observer.
func (w *world) note(e Event) {
	w.mix(uint64(e.Kind)<<56 | uint64(e.Replica)<<48 | uint64(e.Peer)<<40 | uint64(e.Message)<<32 | uint64(e.Phase)<<24 | e.ID&0xffffff)
	w.mix(uint64(e.View)<<24 ^ uint64(e.Op))
	if w.observe != nil {
		e.At = w.now
		w.observe(&e)
	}
}

func (w *world) mix(x uint64) {
	w.hash = (w.hash ^ x ^ w.now<<20) * 0x9e3779b97f4a7c15
	w.hash ^= w.hash >> 29
}
