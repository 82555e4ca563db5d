package consumers

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A Consumer selects events, and keeps them until they are acknowledged.
//
// Invariant: acked <= position <= newest. The backlog has the matching events after position, through newest.
type Consumer struct {
	name, topic string
	isPrefix    bool

	acked, position service.EventID // an operator has skipped the events in between
	newest          service.EventID
	backlog         queue

	isRewound bool
	survived  service.EventID
	forks     []fork // oldest first; only appended to

	Turn Turn
}

// A fork is where a resumed consumer has left a history. Its sink has undone that history's later events.
type fork struct {
	after service.EventID
	time  int64 // of the resumption, which tells forks apart
}

// takeSink gives a rewound backup's consumer the sink of the present one. If the backup is of a history that the sink has
// left, as when a restore is corrected, an earlier event has survived. The sink's forks remain for further restores.
func (c *Consumer) takeSink(present *Consumer) {
	if present.needsRebuild() { // the sink may already have been rebuilt from the present history
		c.limitSurvived(present.survived)
	}
	same := 0
	for same < min(len(c.forks), len(present.forks)) && c.forks[same] == present.forks[same] {
		same++
	}
	if same == len(present.forks) {
		return
	}
	for _, f := range slices.Concat(c.forks[same:], present.forks[same:]) {
		c.limitSurvived(f.after)
	}
	c.forks = present.forks
}

func (c *Consumer) limitSurvived(id service.EventID) {
	if id.Compare(c.survived) < 0 {
		c.survived = id
	}
}

// A Turn is the time for which one process is active. The zero value stands for no process.
type Turn struct {
	ID      uint64
	Process string
	Lease   time.Duration
}

func (c *Consumer) matches(topic string) bool {
	return topic == c.topic || c.isPrefix && strings.HasPrefix(topic, c.topic)
}

// startAt empties the backlog.
func (c *Consumer) startAt(id service.EventID) {
	c.acked, c.position, c.newest, c.backlog = id, id, id, queue{}
}

// needsRebuild reports whether a corrected restore has stopped the consumer. No undoing makes its sink whole then.
func (c *Consumer) needsRebuild() bool { return c.isRewound && c.survived.Compare(c.acked) < 0 }

// Check returns an error unless a process may work in the given turn. The turn 0 stands for any.
func (c *Consumer) Check(turn uint64) error {
	switch {
	case c.needsRebuild(): // after ErrConsumerRewound, a process would undo and resume
		return withEvent(c.position, engine.ErrCompacted.Because(
			"a restore has stopped consumer %q, and brought back commands that an earlier one had undone. Their events, after %s and through %s, cannot be delivered again: "+
				"rebuild the store as 'diarchy explain consumer-rewound' describes, then run 'diarchy consumer resume'", c.name, c.survived, c.acked))
	case c.isRewound:
		return withEvent(c.survived, engine.ErrConsumerRewound.Because(
			"a restore, revert or recovery has stopped consumer %q. Its last event that has survived is %s: undo the effects of later ones, then run 'diarchy consumer resume'",
			c.name, c.survived))
	case turn != 0 && turn != c.Turn.ID:
		return engine.ErrConsumerReplaced.Because("this process is no longer the active one of consumer %q: fetch without a turn, to wait for the next", c.name)
	}
	return nil
}

func withEvent(id service.EventID, err *engine.Error) error {
	err.LastEvent = id.String()
	return err
}

// checkStored returns an error unless a store that ends with the given event has just the group's past.
func (c *Consumer) checkStored(id service.EventID) error {
	isSkipped := c.acked.Compare(id) < 0 && id.Compare(c.position) < 0
	switch {
	case id == c.acked || id == c.position || isSkipped || c.backlog.has(id):
		return nil
	case id.Compare(c.acked) < 0:
		return withEvent(c.position, engine.ErrCompacted.Because(
			"consumer %q no longer has the events after %s, through %s: they were acknowledged, or came before its creation. Rebuild the store as 'diarchy explain consumer-rewound' describes",
			c.name, id, c.position))
	}
	return c.unknownEvent(id)
}

func (c *Consumer) unknownEvent(id service.EventID) error {
	if c.survived.IsZero() {
		return engine.ErrInvalid.Because("consumer %q has no event %s: that id is from another consumer or group", c.name, id)
	}
	survived := c.survived
	if id.Compare(survived) < 0 { // an earlier rewind has undone it
		survived = c.position
		for r := range c.backlog.from(c.position) {
			if r.id.Compare(id) >= 0 {
				break
			}
			survived = r.id
		}
	}
	return withEvent(survived, engine.ErrConsumerRewound.Because(
		"consumer %q has no event %s. Its last event that has survived a restore, revert or recovery is %s: undo the effects of later ones, and go on from that position",
		c.name, id, survived))
}

// Next returns the events for a fetch.
func (c *Consumer) Next(f *service.Fetch) (events []service.DeliveredEvent, _ error) {
	after := cmp.Or(f.After, c.position)
	if err := c.checkStored(after); err != nil {
		return nil, err
	}
	room, topic := min(cmp.Or(f.MaxBytes, service.FetchBytesDefault), service.FetchBytesMax), c.topic
	for r := range c.backlog.from(after) {
		if r.id == after {
			continue
		}
		room -= len(r.bytes)
		if len(events) > 0 && (room < 0 || len(events) == f.MaxEvents) {
			break
		}
		if topic != string(r.topic) {
			topic = string(r.topic)
		}
		events = append(events, service.DeliveredEvent{ID: r.id, Time: time.Unix(0, r.time), Topic: topic, Data: slices.Clip(r.data), Oversized: r.isOversized})
	}
	return events, nil
}

// Status takes the cluster's time.
func (c *Consumer) Status(now time.Time) service.ConsumerStatus {
	s := service.ConsumerStatus{
		Name: c.name, Topic: c.topic, Prefix: c.isPrefix, Events: c.backlog.count, Bytes: c.backlog.bytes,
		Position: c.position, Newest: c.newest, Process: c.Turn.Process,
		Rewound: c.isRewound, Survived: c.survived, NeedsRebuild: c.needsRebuild(),
	}
	if s.Events > 0 {
		oldest := c.backlog.firstOf(0)
		s.Oldest, s.Age = oldest.id, max(0, now.Sub(time.Unix(0, oldest.time)))
	}
	return s
}
