package world

import "github.com/diarchy/diarchy/framework/service"

// Replica returns the status of the computer's replica of a group, if its agent runs and has one.
// It is for faults and checks: it needs no network.
func (c *Computer) Replica(group string) (service.ReplicaStatus, bool) {
	p := c.Process()
	if p == nil || p.Agent() == nil {
		return service.ReplicaStatus{}, false
	}
	s, err := p.Agent().Node().LocalStatus(group)
	return s, err == nil && p.Alive()
}
