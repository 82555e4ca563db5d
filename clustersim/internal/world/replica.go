package world

import (
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/service"
)

// Running returns the computer's process and its node. Both are nil unless the agent has started.
func (c *Computer) Running() (*Process, *framework.Node) {
	if p := c.Process(); p != nil && p.Agent() != nil {
		return p, p.Agent().Node()
	}
	return nil, nil
}

// Replica returns the status of the computer's replica of a group, if its agent runs and has one.
// It is for faults and checks: it needs no network.
func (c *Computer) Replica(group string) (service.ReplicaStatus, bool) {
	p, node := c.Running()
	if p == nil {
		return service.ReplicaStatus{}, false
	}
	s, err := node.LocalStatus(group)
	return s, err == nil && p.Alive()
}
