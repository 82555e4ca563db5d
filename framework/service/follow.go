package service

import "github.com/diarchy/diarchy/framework/engine"

// Follows reports whether t is a later state of the same history. If the earlier state has no
// history, only the numbers count.
func (t Token) Follows(earlier Token) bool {
	return t.Number > earlier.Number && (earlier.History == (engine.UUID{}) || earlier.History == t.History)
}

// HistoryEnded returns the ErrOtherHistory for a caller that follows a group.
func HistoryEnded(group string) error {
	return engine.ErrOtherHistory.Because("group %q was restored, recovered or created again, so what you have seen of it no longer holds: read its state anew, and follow it from there", group)
}
