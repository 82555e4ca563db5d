package service

import (
	"context"

	"github.com/diarchy/diarchy/framework/engine"
)

// Follower is an optional interface of a Service. *Node implements it. Its methods are Tail and
// WaitIndex for a caller that continues where it has stopped. A number alone is not enough for
// that: after a restore or a recovery, and in a new group of the same name, it means another
// command. So both methods take a Token, and return ErrOtherHistory if its history has ended. A
// zero history stands for the present one.
type Follower interface {
	// TailFrom is Tail, beginning with the command from.Number.
	TailFrom(ctx context.Context, group string, from Token, each func(TailEntry) error) error
	// WaitAfter is WaitIndex. It returns the state reached, which has no higher number than
	// the given one if ctx has ended first.
	WaitAfter(ctx context.Context, group string, after Token) (Token, error)
}

// Follows reports whether t is a later state of the same history. If the earlier state has no
// history, only the numbers count.
func (t Token) Follows(earlier Token) bool {
	return t.Number > earlier.Number && (earlier.History == (engine.UUID{}) || earlier.History == t.History)
}

// HistoryEnded returns the ErrOtherHistory for a caller that follows a group.
func HistoryEnded(group string) error {
	return engine.ErrOtherHistory.Because("group %q was restored, recovered or created again, so what you have seen of it no longer holds: read its state anew, and follow it from there", group)
}
