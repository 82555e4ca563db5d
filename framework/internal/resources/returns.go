package resources

import "github.com/diarchy/diarchy/framework/service"

// MemoryToReturn estimates the memory that a suspended replica needs to run its state machine again. It gets the status of
// a replica that runs one. The estimate is low: it has only the largest backlog, and no keys.
func MemoryToReturn(running *service.ReplicaStatus, isDurable bool) (bytes int64) {
	for _, c := range running.Consumers {
		bytes = max(bytes, int64(c.Bytes))
	}
	if !isDurable {
		bytes += running.Usage.Size
	}
	return bytes
}

// ReturnsFromCopy reports whether a suspended replica copies its leader's state before it resumes. Its own log leads
// through states, backlogs and keys that did not fit. But a copy makes a durable state machine build its files again, so
// that first tries its own.
func ReturnsFromCopy(own, leader *service.ReplicaStatus, isDurable, hasFailed bool) bool {
	return hasFailed || !isDurable && leader.Number != own.Number
}
