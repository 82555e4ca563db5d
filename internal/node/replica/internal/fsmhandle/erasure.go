package fsmhandle

// ReplaceLossCause changes the reason that the status gives for the last loss of a state machine.
func (h *Handle) ReplaceLossCause(cause error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.changeLocked(h.life.Load().WithLossCause(cause))
}
