package jobs

import (
	"fmt"
	"math/rand/v2"
)

// A Command has one of its fields set. The answer to each is the Job that it concerns.
type Command struct {
	Put *Put `json:"put,omitempty"`
	// Take gets the oldest ready job, and waits if there is none.
	Take *struct{} `json:"take,omitempty"`
	// Done removes a job that was taken. Fail returns it, to be tried again after a pause.
	Done *Report `json:"done,omitempty"`
	Fail *Report `json:"fail,omitempty"`
	// Drop removes the dead letter with this ID.
	Drop uint64 `json:"drop,omitempty"`
}

// Put adds a job.
type Put struct {
	Body string `json:"body"`
	// TimeoutMillis is how long a worker has for the job, before another gets it; 0 means 30 s.
	TimeoutMillis uint32 `json:"timeout_ms,omitempty"`
	// Tries is the number of attempts after which the job is a dead letter; 0 means 3.
	Tries uint8 `json:"tries,omitempty"`
}

// A Report ends one attempt at a job. It is refused if that attempt has ended already.
type Report struct {
	ID      uint64 `json:"id"`
	Attempt uint8  `json:"attempt"`
	Reason  string `json:"reason,omitempty"`
}

// A Job is the answer to commands, and to a query with its ID. It is also the data of events.
type Job struct {
	// ID is the number of the command that put the job.
	ID uint64 `json:"id"`
	Put
	State string `json:"state"`
	// Attempt counts how often the job was taken. Reason is why the last attempt failed.
	Attempt uint8  `json:"attempt"`
	Reason  string `json:"reason,omitempty"`
}

// The states of a job. Each change is an event, with the new state as its topic.
const (
	Ready   = "ready"
	Taken   = "taken"
	Paused  = "paused"
	Dead    = "dead"
	Done    = "done"
	Dropped = "dropped"
)

// Status is the answer to the empty query.
type Status struct {
	// Jobs counts all that are neither done nor dropped. Waiting counts workers.
	Jobs    int `json:"jobs"`
	Ready   int `json:"ready"`
	Taken   int `json:"taken"`
	Dead    int `json:"dead"`
	Waiting int `json:"waiting"`
	// OldestDead has the IDs of the first 100 dead letters.
	OldestDead []uint64 `json:"oldest_dead,omitempty"`
}

// exampleCommand returns a random command, for tests and for 'diarchy plugin verify'. Its IDs are
// low, so that some reports hit a job.
func exampleCommand(r *rand.Rand) []byte {
	id, attempt := 1+r.IntN(12), 1+r.IntN(2)
	switch r.IntN(7) {
	case 0, 1:
		return fmt.Appendf(nil, `{"put":{"body":"job %d","timeout_ms":%d,"tries":%d}}`, r.IntN(100), r.IntN(4)*r.IntN(9000), r.IntN(4))
	case 2, 3:
		return []byte(`{"take":{}}`)
	case 4:
		return fmt.Appendf(nil, `{"done":{"id":%d,"attempt":%d}}`, id, attempt)
	case 5:
		return fmt.Appendf(nil, `{"fail":{"id":%d,"attempt":%d,"reason":"no luck"}}`, id, attempt)
	}
	return fmt.Appendf(nil, `{"drop":%d}`, id)
}

func exampleQuery(r *rand.Rand) []byte {
	if r.IntN(2) == 0 {
		return nil
	}
	return fmt.Append(nil, 1+r.IntN(12))
}
