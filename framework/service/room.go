package service

import "github.com/diarchy/diarchy/framework/engine"

// A Resource is something that a node can run short of.
type Resource string

// The resources.
const (
	Memory Resource = "memory"
	Disk   Resource = "disk"
)

// Room is how much a node has of one resource, in bytes. The zero value means that it is unknown.
type Room struct {
	Resource Resource `json:"resource"`
	// Limit names what an operator raises to get more than Size, such as "GOMEMLIMIT".
	Limit string `json:"limit"`
	Size  int64  `json:"size"`
	Free  int64  `json:"free"`
	// Reserve is what the node needs to go on reading, deleting and taking snapshots.
	Reserve int64 `json:"reserve"`
	// ForSnapshots is the part of a Reserve of memory that is kept for a plugin's next snapshot or restore.
	ForSnapshots int64 `json:"for_snapshots,omitempty"`
}

// Left is how much more the node's groups may use. It is negative in a shortage.
func (r Room) Left() int64 { return r.Free - r.Reserve }

// A Shortage is a node with less of a resource than its reserve.
type Shortage struct {
	Node engine.NodeID
	Name string // of the node
	Room
	// StandsAside is as in NodeInfo.
	StandsAside bool
}
