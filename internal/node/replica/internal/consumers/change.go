package consumers

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// Claim makes a process the active one, if the consumer is still in the change's Turn. Only a leader proposes it.
const Claim service.ConsumerOp = 0x80

// A Change is the body of a codec.ControlConsumer.
type Change struct {
	service.ConsumerChange
	// These are for a Claim.
	Process string
	Lease   time.Duration
}

// Encode returns the control entry, with its kind. It has all fields, in their order.
func (c *Change) Encode() []byte {
	b := codec.AppendBytes([]byte{byte(codec.ControlConsumer), byte(c.Op)}, []byte(c.Consumer))
	b = append(codec.AppendBytes(b, []byte(c.Topic)), codec.BoolByte(c.Prefix))
	return appendTurn(appendID(b, c.Event), Turn{c.Turn, c.Process, c.Lease})
}

// ReadChange reads what follows the entry's kind.
func ReadChange(d *codec.Decoder) (c Change) {
	c.Op, c.Consumer = service.ConsumerOp(d.Byte()), string(d.Bytes())
	c.Topic, c.Prefix = string(d.Bytes()), d.Byte() != 0
	c.Event = readID(d)
	turn := readTurn(d)
	c.Turn, c.Process, c.Lease = turn.ID, turn.Process, turn.Lease
	if c.Op != Claim && (c.Op < service.ConsumerCreate || c.Op > service.ConsumerRelease) {
		d.Fail()
	}
	return c
}

// CheckEvent returns an error if a change would acknowledge or skip an event that its consumer has never had.
func (t *Table) CheckEvent(change *service.ConsumerChange) error {
	if change.Op != service.ConsumerAck && change.Op != service.ConsumerSkip {
		return nil
	}
	c, err := t.Find(change.Consumer)
	if id := change.Event; err == nil && id != c.position && id.Compare(c.position) >= 0 && !c.backlog.has(id) {
		if c.isRewound && id.Compare(c.survived) > 0 {
			return c.Check(0)
		}
		return c.unknownEvent(id)
	}
	return err
}

// Apply makes a change, or returns why it is refused.
func (t *Table) Apply(change *Change, at Moment) error {
	t.view = nil
	if change.Op == service.ConsumerCreate {
		return t.create(change, at)
	}
	c, err := t.Find(change.Consumer)
	if err != nil {
		return err
	}
	switch change.Op {
	case service.ConsumerDelete:
		t.list = slices.DeleteFunc(t.list, func(c Consumer) bool { return c.name == change.Consumer })
	case service.ConsumerAck:
		if err := c.Check(change.Turn); err != nil {
			return err
		}
		if t.advance(c, change.Event) {
			c.acked = change.Event
		}
	case service.ConsumerSkip:
		t.advance(c, change.Event)
	case service.ConsumerResume:
		if c.isRewound && (change.Event.IsZero() || change.Event == c.survived && !c.needsRebuild()) {
			c.isRewound, c.forks = false, append(slices.Clip(c.forks), fork{c.survived, at.Time})
		}
		return c.Check(0)
	case service.ConsumerRelease:
		if c.Turn.ID == change.Turn {
			c.Turn = Turn{}
		}
	case Claim:
		if c.Turn.ID == change.Turn && !c.isRewound {
			// Like command numbers after a loss, turns follow the clock, so that a lost one does not come again.
			t.lastTurn = max(t.lastTurn+1, uint64(max(at.Time, 0)/int64(time.Microsecond)))
			c.Turn = Turn{t.lastTurn, change.Process, change.Lease}
		}
	}
	return nil
}

// advance drops the events through an id, unless they are gone already. A replay by another build may not have
// emitted that very event.
func (t *Table) advance(c *Consumer, id service.EventID) bool {
	if id.Compare(c.position) <= 0 {
		return false
	}
	c.backlog.dropThrough(id)
	c.position = id
	if c.backlog.count == 0 {
		c.newest = id
	}
	if id.Compare(t.last) > 0 {
		t.last = id
	}
	return true
}

func (t *Table) create(change *Change, at Moment) error {
	i, exists := t.search(change.Consumer)
	switch {
	case exists && (t.list[i].topic != change.Topic || t.list[i].isPrefix != change.Prefix):
		return engine.ErrConflict.Because("consumer %q exists, and selects other topics: see 'diarchy consumer list'; nothing was changed", change.Consumer)
	case exists:
		return nil
	case len(t.list) >= service.ConsumersMax:
		return engine.ErrTooLarge.Because("a group can have %d consumers: delete one first; nothing was changed", service.ConsumersMax)
	}
	c := Consumer{name: change.Consumer, topic: change.Topic, isPrefix: change.Prefix}
	c.startAt(t.nextID(at))
	t.list = slices.Insert(t.list, i, c)
	return nil
}

func appendTurn(b []byte, t Turn) []byte {
	b = codec.AppendBytes(binary.AppendUvarint(b, t.ID), []byte(t.Process))
	return binary.AppendUvarint(b, uint64(t.Lease))
}

func readTurn(d *codec.Decoder) Turn {
	return Turn{d.Uvarint(), string(d.Bytes()), time.Duration(d.Uvarint())}
}
