package service

import "context"

// Shrinker is an optional interface of a Service. *Node implements it.
type Shrinker interface {
	// Shrink has a node's replica build its machine's files anew from a snapshot, which frees the room of deleted data.
	// The machine runs meanwhile, and then restarts; a leader hands over just before. The state stays the same, so after any
	// error the call may be repeated.
	//
	// The error is ErrUnsupported for a machine that is not durable. It is ErrConflict if the replica's state is in doubt,
	// or if it leads and none of the other voters can take over.
	Shrink(ctx context.Context, group, node string) (ShrinkReport, error)
}

// A ShrinkReport has the size of a machine's files.
type ShrinkReport struct {
	BytesBefore int64 `json:"bytes_before"`
	BytesAfter  int64 `json:"bytes_after"`
}

// A PurgeReport is the result of a purge, which removes what a group's state machine has deleted from the nodes.
// Its texts are for people.
type PurgeReport struct {
	// Number is the last command of the state at which the purge has begun.
	Number uint64 `json:"number"`
	// Nodes has the names of the members that were purged. It is empty after a dry run.
	Nodes []string `json:"nodes,omitempty"`
	// Copies are the earlier states and commands that the purge deletes, each as "NODE: PATH".
	Copies []string `json:"copies,omitempty"`
	// Remains says where deleted data may still be.
	Remains []string `json:"remains"`
	// Obstacles has a sentence for each thing that stands in the way of a dry run.
	Obstacles []string `json:"obstacles,omitempty"`
}
