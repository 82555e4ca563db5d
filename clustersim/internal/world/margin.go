package world

import "sync"

// FewerVoters is the purpose of the operator's tasks that leave a group with fewer than three
// voters that can run, even for a moment.
const FewerVoters = "fewer voters"

// Margin is the fault model. A group of three voters can lose the data of one. A run spends that
// on one purpose: on the disk of one computer, or on FewerVoters. Faults that keep what was synced
// are free.
type Margin struct {
	once    sync.Once
	purpose string
}

// Spend reports whether the purpose is the first one that the run has asked for.
func (m *Margin) Spend(purpose string) bool {
	m.once.Do(func() { m.purpose = purpose })
	return m.purpose == purpose
}
