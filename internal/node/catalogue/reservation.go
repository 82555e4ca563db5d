package catalogue

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A reservation makes one node the only one whose server may be terminated.
//
// The catalogue cannot judge health, so the proposer does that, and then replaces the reservation that it had seen before
// it began. Of two nodes that judge at the same time, only one succeeds.
type reservation struct {
	ID   engine.UUID   `json:"id"`
	Node engine.NodeID `json:"node"`
	// Until is in Unix milliseconds, by the proposer's clock.
	Until int64 `json:"until"`
}

// ReservedFor returns how much longer a node has the reservation, or 0.
func (s *State) ReservedFor(node engine.NodeID, now time.Time) time.Duration {
	if s.Reservation.Node != node {
		return 0
	}
	return max(0, time.UnixMilli(s.Reservation.Until).Sub(now))
}

// Reserve returns the command that replaces this state's reservation. The id must be new. The command fails
// with ErrConflict if another has come first.
func (s *State) Reserve(id engine.UUID, node engine.NodeID, until time.Time) Command {
	return Command{Op: opReserve, ID: s.Reservation.ID, Reservation: reservation{id, node, until.UnixMilli()}}
}

func (s *State) reserve(c Command) error {
	if s.Reservation != c.Reservation && s.Reservation.ID != c.ID {
		return engine.ErrConflict.Because("the reservation has changed meanwhile")
	}
	s.Reservation = c.Reservation
	return nil
}
