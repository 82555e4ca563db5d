package life

// WithLossCause returns the state with another cause for the last loss of a machine, if there was one.
func (s *State) WithLossCause(cause error) *State {
	next := *s
	if next.lost != nil {
		next.lost = cause
	}
	return &next
}
