package service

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
