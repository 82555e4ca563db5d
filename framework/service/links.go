package service

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// NarrowLinks is what a node has found out about its links after its commits were slow. Rates are in bytes a second.
type NarrowLinks struct {
	// To has the rate that a probe got on each narrow link, beside the link's other traffic.
	To map[engine.NodeID]int64 `json:"to"`
	// Widest is the best rate between any two of the nodes that were measured.
	Widest int64 `json:"widest"`
	// Stays is true if the node keeps its leaderships, because another has given way lately and that has not helped.
	Stays bool `json:"stays,omitempty"`
}

// Outages is what one node knows of the recent outages of a node. Its times are ages, so that clocks do not matter.
type Outages struct {
	Node  engine.NodeID `json:"node"`
	Count int           `json:"count"`
	// Began and Ended say how long ago the latest outage did.
	Began time.Duration `json:"began"`
	Ended time.Duration `json:"ended"`
	// Narrow is true if the latest one was a narrow link.
	Narrow bool `json:"narrow,omitempty"`
}
