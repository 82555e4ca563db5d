package kv

import "encoding/binary"

// An Item is one key with its value.
type Item struct {
	Key   string
	Value []byte
	// Revision is the number of the command that last wrote the item.
	Revision uint64
	// Expires is in Unix nanoseconds, 0 for never.
	Expires int64
}

// An Outcome is the answer to one command.
type Outcome struct {
	Op Op
	// OK depends on the command. put, cas, append, add: the item was written. delete,
	// delete-if, get: the key existed. txn: the guards held. lock: it was granted.
	OK bool
	// Revision is the key's revision after the command, with these exceptions. Delete:
	// the deleted item's revision. Conflict: the key's current revision, 0 if the key
	// is absent. Transaction: the revision of all its writes. Get: none, see Item.
	Revision uint64
	// Number is the counter after add, or the length of the value after append.
	Number int64
	// Item is the result of get, if OK.
	Item Item
	// Results has one outcome for each operation of a transaction.
	Results []Outcome
}

// Conflict reports whether a conditional command (cas, delete-if, lock) failed because its
// condition did not hold.
func (o Outcome) Conflict() bool {
	return !o.OK && (o.Op == OpCAS || o.Op == OpDeleteIf || o.Op == OpLock)
}

// DecodeOutcome decodes the answer to a command. The outcome shares memory with b.
func DecodeOutcome(b []byte) (Outcome, error) {
	c := cursor{b: b}
	o := readOutcome(&c, true)
	if fault := c.end(); fault != "" {
		return Outcome{}, invalid("answer: %s", fault)
	}
	return o, nil
}

// DecodeItem decodes the answer to a GetQuery. found reports whether the key exists.
// The item shares memory with b.
func DecodeItem(b []byte) (item Item, found bool, err error) {
	o, err := DecodeOutcome(b)
	if err == nil && o.Op != OpGet {
		err = invalid("the answer is to %v, not to get", o.Op)
	}
	if err != nil {
		return Item{}, false, err
	}
	return o.Item, o.OK, nil
}

// DecodeList decodes the answer to a ListQuery. If more is true, further items follow:
// ask again with After set to the last key. The items share memory with b.
func DecodeList(b []byte) (items []Item, more bool, err error) {
	c := cursor{b: b}
	if op := Op(c.byte()); op != OpList {
		return nil, false, invalid("the answer is to %v, not to list", op)
	}
	more = c.flag()
	for range c.count() {
		if c.fault != "" {
			break
		}
		items = append(items, readItem(&c))
	}
	if more && len(items) == 0 {
		c.fail("the page is empty, yet more items are said to follow")
	}
	if fault := c.end(); fault != "" {
		return nil, false, invalid("answer: %s", fault)
	}
	return items, more, nil
}

func readOutcome(c *cursor, top bool) Outcome {
	o := Outcome{Op: Op(c.byte()), OK: c.flag()}
	switch o.Op {
	case OpGet:
		if o.OK {
			o.Item = readItem(c)
		}
		return o
	case OpPut, OpDelete, OpCAS, OpDeleteIf, OpPutInSession, OpLock:
		o.Revision = c.uvarint()
	case OpAppend, OpAdd:
		o.Revision = c.uvarint()
		o.Number = c.varint()
	case OpTxn:
		o.Revision = c.uvarint()
		if !top {
			c.fail("a transaction contains another transaction")
		}
		for range c.count() {
			if c.fault != "" {
				break
			}
			o.Results = append(o.Results, readOutcome(c, false))
		}
	default:
		c.fail(unknownCode(byte(o.Op)))
	}
	return o
}

func readItem(c *cursor) Item {
	return Item{Key: string(c.bytes()), Value: c.bytes(), Revision: c.uvarint(), Expires: c.varint()}
}

// appendOutcome encodes the answer to put, delete, cas, delete-if or lock. The answers to append,
// add and txn begin with the same fields.
func appendOutcome(dst []byte, op Op, ok bool, revision uint64) []byte {
	dst = appendFlag(append(dst, byte(op)), ok)
	return binary.AppendUvarint(dst, revision)
}

// appendNumber encodes an answer to append or add.
func appendNumber(dst []byte, op Op, revision uint64, n int64) []byte {
	return binary.AppendVarint(appendOutcome(dst, op, true, revision), n)
}

func appendItem(dst []byte, it *item, value []byte) []byte {
	dst = appendBytes(dst, it.key)
	dst = appendBytes(dst, value)
	dst = binary.AppendUvarint(dst, it.revision)
	return binary.AppendVarint(dst, it.expires)
}
