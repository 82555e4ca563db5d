package service

import (
	"cmp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
)

// Limits and defaults of consumers.
const (
	ConsumersMax    = 64
	BacklogLimitMax = 1 << 30 // the highest Limits.BacklogBytes
	ProcessBytesMax = 255

	FetchBytesDefault = 256 << 10
	FetchBytesMax     = 1 << 20

	LeaseDefault = 10 * time.Second
	LeaseMin     = time.Second
	LeaseMax     = time.Hour
)

// A ConsumerOp is the kind of a ConsumerChange. Logs have its values.
type ConsumerOp uint8

const (
	// ConsumerCreate takes Topic and Prefix. It returns ErrConflict if the consumer exists with others.
	ConsumerCreate ConsumerOp = iota + 1
	// ConsumerDelete also drops the consumer's backlog.
	ConsumerDelete
	// ConsumerAck drops the events through Event, which the caller has processed. For a stopped consumer, it fails like a
	// fetch. It returns ErrConsumerReplaced if Turn is set and has ended.
	ConsumerAck
	// ConsumerSkip drops the events through Event, which nobody has processed. A fetch after an earlier event goes on behind them.
	ConsumerSkip
	// ConsumerResume lets a rewound consumer go on. If Event is set, it must be ConsumerStatus.Survived.
	// It must not be set with ConsumerStatus.NeedsRebuild, or the result is ErrCompacted.
	ConsumerResume
	// ConsumerRelease ends Turn, so that another process takes over at once.
	ConsumerRelease
)

// A ConsumerChange has the fields that its Op takes.
type ConsumerChange struct {
	Op       ConsumerOp `json:"op"`
	Consumer string     `json:"consumer"`
	// Topic selects the events. With Prefix, it selects all topics that begin with it. An empty Topic selects all.
	Topic  string  `json:"topic,omitempty"`
	Prefix bool    `json:"prefix,omitempty"`
	Event  EventID `json:"event,omitzero"`
	Turn   uint64  `json:"turn,omitempty"`
}

// Validate returns ErrInvalid for a change that no group would take.
func (c *ConsumerChange) Validate() error {
	switch {
	case c.Op < ConsumerCreate || c.Op > ConsumerRelease:
		return engine.ErrInvalid.Because("unknown change %d of a consumer", c.Op)
	case len(c.Topic) > fsm.TopicBytesMax || !utf8.ValidString(c.Topic):
		return engine.ErrInvalid.Because("a consumer's topic must be UTF-8, with at most %d bytes", fsm.TopicBytesMax)
	case strings.HasSuffix(c.Topic, "*"): // it would silently select nothing
		return engine.ErrInvalid.Because("topics have no wildcards: leave the star out of %q, and select by prefix", c.Topic)
	case (c.Op == ConsumerAck || c.Op == ConsumerSkip) && c.Event.IsZero():
		return engine.ErrInvalid.Because("the id of the last event to acknowledge or skip is missing")
	case c.Op == ConsumerRelease && c.Turn == 0:
		return engine.ErrInvalid.Because("the turn to release is missing")
	}
	return ValidName(c.Consumer)
}

// A Fetch asks for a consumer's next events.
type Fetch struct {
	Consumer string `json:"consumer"`
	// Process names the caller. Callers with the same name count as one, also those without a name.
	Process string `json:"process,omitempty"`
	// Lease is how long the caller stays active without another fetch. The default is LeaseDefault.
	Lease time.Duration `json:"lease,omitempty"`
	// Turn is that of an earlier Delivery. If it is set, the fetch begins no other turn.
	Turn uint64 `json:"turn,omitempty"`
	// After is the last event that the caller has. The default is the last one that was acknowledged.
	After EventID `json:"after,omitzero"`
	// LeaseOnly asks for no events. The fetch returns as soon as the caller is active.
	LeaseOnly bool `json:"lease_only,omitempty"`
	// Wait is how long the fetch may wait for its turn, and for events. It waits for at most half of the Lease.
	Wait time.Duration `json:"wait,omitempty"`
	// MaxBytes and MaxEvents bound the delivery, but one event always fits. The defaults are FetchBytesDefault and no bound.
	MaxBytes  int `json:"max_bytes,omitempty"`
	MaxEvents int `json:"max_events,omitempty"`
}

// Validate returns ErrInvalid for a fetch that no group would take.
func (f *Fetch) Validate() error {
	switch lease := cmp.Or(f.Lease, LeaseDefault); {
	case lease < LeaseMin || lease > LeaseMax:
		return engine.ErrInvalid.Because("a consumer's lease must be between %s and %s, not %s", LeaseMin, LeaseMax, lease)
	case len(f.Process) > ProcessBytesMax || !utf8.ValidString(f.Process):
		return engine.ErrInvalid.Because("the name of a process must be UTF-8, with at most %d bytes", ProcessBytesMax)
	case f.MaxBytes < 0 || f.MaxEvents < 0 || f.Wait < 0:
		return engine.ErrInvalid.Because("the size and the wait of a fetch cannot be negative")
	}
	return ValidName(f.Consumer)
}

// A Delivery is the result of a Fetch.
type Delivery struct {
	// Turn identifies the time for which the caller is the active process. It is 0 if another process is.
	Turn   uint64
	Events []DeliveredEvent
}

// A DeliveredEvent is an fsm.Event as consumers get it.
type DeliveredEvent struct {
	ID    EventID
	Time  time.Time
	Topic string
	// Data must not be modified.
	Data []byte
	// Oversized says that Data is missing, because it was over limits.result_bytes.
	Oversized bool
}

// ConsumerStatus describes a consumer and its backlog.
type ConsumerStatus struct {
	Name   string `json:"name"`
	Topic  string `json:"topic,omitempty"`
	Prefix bool   `json:"prefix,omitempty"`
	// Events and Bytes are the size of the backlog, and Age is that of its oldest event.
	Events int           `json:"events,omitempty"`
	Bytes  int           `json:"bytes,omitempty"`
	Age    time.Duration `json:"age,omitempty"`
	// The backlog has the events after Position, through Newest. At first, both stand for the consumer's creation.
	Position EventID `json:"position,omitzero"`
	Newest   EventID `json:"newest,omitzero"`
	// Oldest is the first event of the backlog, if there is one. DeliveredAlone is how often in a row the leader has
	// delivered it as a batch's only event. Fetches that ask for one event do not count.
	Oldest         EventID `json:"oldest,omitzero"`
	DeliveredAlone int     `json:"delivered_alone,omitempty"`
	// Process is the active process, if there is one. Only the leader knows when its lease has expired.
	Process string `json:"process,omitempty"`
	// Rewound says that a restore, revert or recovery has stopped the consumer until a ConsumerResume. Survived is its
	// last event that the latest of these has kept.
	Rewound  bool    `json:"rewound,omitempty"`
	Survived EventID `json:"survived,omitzero"`
	// NeedsRebuild says that a rewound consumer's destination lacks events that cannot be delivered again.
	NeedsRebuild bool `json:"needs_rebuild,omitempty"`
}

// Consumers returns the group's consumers as its leader knows them, or else the replica that has applied most.
func (s *GroupStatus) Consumers() (list []ConsumerStatus) {
	var applied engine.Position
	for i := range s.Replicas {
		switch r := &s.Replicas[i]; {
		case !r.Reachable:
		case r.Node == s.Leader:
			return r.Consumers
		case r.Applied >= applied:
			list, applied = r.Consumers, r.Applied
		}
	}
	return list
}
