package kv

import (
	"fmt"
	"math"
)

// A request is a decoded command or query. It shares memory with the encoded bytes, so
// copy whatever the state keeps.
type request struct {
	op       Op
	key      []byte // for a list or a watch: the prefix of the keys
	value    []byte
	ttl      int64
	delta    int64
	revision uint64
	wait     bool // for a lock

	after    []byte
	limit    int // items of a list, bytes of the answer to a watch
	keysOnly bool

	since          int64    // see WatchSince
	position       Position // since, position, begin and listing are only for a watch
	begin, listing bool
}

// A txnRequest is a decoded transaction. The machine reuses one to save allocations.
type txnRequest struct {
	guards    []Guard
	then, els []request
}

// CheckCommand returns an error if a command is invalid, so that the machine would reject it
// in every state. A command that passes can still give an application error: because of the
// machine's state, or because a value exceeds the group's limit.
func CheckCommand(b []byte) error {
	var r request
	if fault := r.decode(b, new(txnRequest), math.MaxInt); fault != "" {
		return invalid("%s", fault)
	}
	if r.op == OpList || r.op == OpWatch {
		return invalid("%v is a query, not a command", r.op)
	}
	return nil
}

// CheckQuery returns an error if a query is invalid.
func CheckQuery(b []byte) error {
	var r request
	if fault := r.decode(b, nil, 0); fault != "" {
		return invalid("%s", fault)
	}
	if r.op != OpGet && r.op != OpList && r.op != OpWatch {
		return invalid("%v is a command, not a query", r.op)
	}
	return nil
}

// decode decodes b into r. It returns the fault, or "". The parts of a transaction go
// into txn; with a nil txn a transaction is a fault. valueMax is the largest size of a
// value.
func (r *request) decode(b []byte, txn *txnRequest, valueMax int) string {
	if len(b) == 0 {
		return "the command is empty"
	}
	c := cursor{b: b, valueMax: valueMax}
	*r = request{op: Op(c.byte())}
	switch {
	case r.op != OpTxn:
		r.fields(&c)
	case txn == nil:
		c.fail("txn is a command, not a query")
	default:
		txn.decode(&c)
	}
	return c.end()
}

// fields decodes the fields of a command or query that is not a transaction.
func (r *request) fields(c *cursor) {
	switch r.op {
	case OpPut:
		r.readKey(c)
		r.readTTL(c)
		r.readValue(c)
	case OpCAS:
		r.readKey(c)
		r.revision = c.uvarint()
		r.readTTL(c)
		r.readValue(c)
	case OpDelete, OpGet:
		r.readKey(c)
	case OpDeleteIf:
		r.readKey(c)
		if r.revision = c.uvarint(); r.revision == 0 {
			c.fail("delete-if needs a revision above 0")
		}
	case OpLock:
		r.readKey(c)
		r.wait = c.flag()
		r.readValue(c)
	case OpAppend, OpPutInSession:
		r.readKey(c)
		r.readValue(c)
	case OpAdd:
		r.readKey(c)
		r.delta = c.varint()
	case OpList:
		r.readList(c)
	case OpWatch:
		r.readPrefix(c)
		r.keysOnly, r.begin, r.listing = c.flag(), c.flag(), c.flag()
		if r.position = c.position(); len(c.b) > 0 {
			r.limit = int(min(c.uvarint(), math.MaxInt32))
		}
		if len(c.b) > 0 {
			r.since = c.varint()
		}
	default:
		c.fail(unknownCode(byte(r.op)))
	}
}

func unknownCode(code byte) string {
	text := fmt.Sprintf("unknown command code 0x%02x", code)
	if code >= ' ' && code <= '~' {
		text += " (text is not a command; kv.ParseCommand makes one of it)"
	}
	return text
}

func (r *request) readKey(c *cursor) { r.key = readKey(c) }

func readKey(c *cursor) []byte {
	key := c.bytes()
	if why := keyFault(key); why != "" {
		c.fail(why)
	}
	return key
}

func (r *request) readValue(c *cursor) {
	r.value = c.bytes()
	if len(r.value) > c.valueMax {
		c.fail(fmt.Sprintf("the value has %d bytes, more than %s", len(r.value), valueLimit(c.valueMax)))
	}
}

func (r *request) readTTL(c *cursor) {
	ttl := c.uvarint()
	if ttl > uint64(MaxTTL) {
		c.fail("the ttl is negative or over 100 years")
		return
	}
	r.ttl = int64(ttl)
}

func (r *request) readPrefix(c *cursor) {
	r.key = c.bytes()
	r.after = c.bytes()
	for _, key := range [...][]byte{r.key, r.after} {
		if why := prefixFault(key); why != "" {
			c.fail(why)
		}
	}
}

func (r *request) readList(c *cursor) {
	r.readPrefix(c)
	limit := c.uvarint()
	if limit > MaxListItems {
		c.fail(fmt.Sprintf("the limit is %d, more than %d", limit, MaxListItems))
	}
	if r.limit = int(limit); limit == 0 {
		r.limit = DefaultListItems
	}
	r.keysOnly = c.flag()
}

func (t *txnRequest) decode(c *cursor) {
	t.reset()
	for range t.parts(c, "guards") {
		t.guards = append(t.guards, readGuard(c))
	}
	for range t.parts(c, "operations") {
		t.then = append(t.then, readOperation(c))
	}
	for range t.parts(c, "operations") {
		t.els = append(t.els, readOperation(c))
	}
}

// reset empties the transaction and drops its references to the encoded bytes.
func (t *txnRequest) reset() {
	clear(t.guards)
	clear(t.then)
	clear(t.els)
	t.guards, t.then, t.els = t.guards[:0], t.then[:0], t.els[:0]
}

func (t *txnRequest) parts(c *cursor, what string) int {
	n := c.count()
	if n > MaxTxnParts {
		c.fail(fmt.Sprintf("the transaction has %d %s, more than %d", n, what, MaxTxnParts))
		return 0
	}
	return n
}

func readGuard(c *cursor) Guard {
	g := Guard{kind: guardKind(c.byte()), key: readKey(c)}
	switch g.kind {
	case guardRevision:
		g.revision = c.uvarint()
	case guardValue:
		g.value = c.bytes()
	case guardExists, guardAbsent:
	default:
		c.fail(fmt.Sprintf("unknown guard kind %d", g.kind))
	}
	return g
}

func readOperation(c *cursor) request {
	r := request{op: Op(c.byte())}
	switch r.op {
	case OpPut, OpDelete, OpAppend, OpAdd, OpGet:
		r.fields(c)
	case OpCAS, OpDeleteIf:
		c.fail(r.op.String() + " cannot stand in a transaction: use a guard on the revision")
	case OpTxn, OpList:
		c.fail(r.op.String() + " cannot stand in a transaction")
	default: // also the newer codes, because old logs must replay to the same answer
		c.fail(unknownCode(byte(r.op)))
	}
	return r
}
