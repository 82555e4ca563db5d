package ledger

// A Past tells a cluster from its image. Both have the same histories, and go on from the same entry with other commands
// under the same numbers. So the ledger keeps the histories of the second past under IDs of their own.
type Past byte

// The pasts.
const (
	FirstPast Past = iota
	SecondPast
)

// Of returns the ID under which the ledger has a history of this past.
func (p Past) Of(history ID) ID {
	history[0] ^= byte(p)
	return history
}
