package service

import (
	"context"
	"time"
)

// ReservationMax is the longest reservation of a termination.
const ReservationMax = time.Hour

// TerminationReserver is for services that approve the termination of one server at a time. framework.Node implements it.
type TerminationReserver interface {
	// ReserveTermination returns the reasons why the server of a node, given by name or id, must not be terminated now. If
	// there are none, no other server is approved for the given time. Repeating the call checks again, and extends that time.
	ReserveTermination(ctx context.Context, node string, d time.Duration) (obstacles []string, err error)
	// ReleaseTermination ends a node's reservation, if it has one.
	ReleaseTermination(ctx context.Context, node string) error
}
