package kv

import (
	"encoding/binary"
	"time"
)

// Op is the code of a command or query, and of its answer.
type Op uint8

// The commands and queries.
const (
	OpPut      Op = 1
	OpDelete   Op = 2
	OpCAS      Op = 3
	OpDeleteIf Op = 4
	OpAppend   Op = 5
	OpAdd      Op = 6
	OpGet      Op = 7
	OpTxn      Op = 8
	OpList     Op = 9
	OpWatch    Op = 10

	OpPutInSession Op = 11
	OpLock         Op = 12
)

var opNames = [...]string{
	OpPut: "put", OpDelete: "delete", OpCAS: "cas", OpDeleteIf: "delete-if", OpAppend: "append",
	OpAdd: "add", OpGet: "get", OpTxn: "txn", OpList: "list", OpWatch: "watch",
	OpPutInSession: "put-in-session", OpLock: "lock",
}

func (o Op) String() string {
	if o == 0 || int(o) >= len(opNames) {
		return "unknown"
	}
	return opNames[o]
}

// The functions below never fail. If a key, value or ttl is invalid, the machine
// rejects the command with an application error. Call [CheckCommand] to find such a fault
// before you send the command.

// Put sets key to value. The item expires after ttl; 0 means never.
func Put(key string, value []byte, ttl time.Duration) []byte {
	b := start(OpPut, key, len(value))
	b = binary.AppendUvarint(b, uint64(ttl))
	return appendBytes(b, value)
}

// Delete removes key. Deleting an absent key is not an error.
func Delete(key string) []byte { return start(OpDelete, key, 0) }

// CAS (compare and set) sets key to value if key has the given revision. Revision 0 means that
// key must not exist. If key has another revision, nothing changes: the answer is an
// application error, and its [Outcome] has Conflict true and the current revision.
func CAS(key string, revision uint64, value []byte, ttl time.Duration) []byte {
	b := start(OpCAS, key, len(value))
	b = binary.AppendUvarint(b, revision)
	b = binary.AppendUvarint(b, uint64(ttl))
	return appendBytes(b, value)
}

// DeleteIf removes key if it has the given revision, which must not be 0. If key has another
// revision, nothing changes: as with [CAS], the answer is an application error, and its [Outcome]
// has Conflict true and the current revision.
func DeleteIf(key string, revision uint64) []byte {
	return binary.AppendUvarint(start(OpDeleteIf, key, 0), revision)
}

// Append adds value to the end of key's value. It creates an absent key, and does not
// change the expiry.
func Append(key string, value []byte) []byte {
	return appendBytes(start(OpAppend, key, len(value)), value)
}

// Add adds delta to the counter at key. The counter is stored as decimal text. An absent key
// counts as 0. The expiry does not change. The answer is an application error if the value is
// not a number or the sum overflows.
func Add(key string, delta int64) []byte {
	return binary.AppendVarint(start(OpAdd, key, 0), delta)
}

// PutInSession is like [Put], but the item lives as long as the session that sends the command. The
// session is treated like a ttl: a later put or cas replaces it, append and add keep it.
//
// PutInSession, Lock and TryLock need a session and feature level 4 (see [NeedsSession]), and cannot
// be part of a [Txn].
func PutInSession(key string, value []byte) []byte {
	return appendBytes(start(OpPutInSession, key, len(value)), value)
}

// Lock acquires the lock at key. If it is held, even by the same session, the answer comes later
// ([fsm.Later]), after the earlier waiters have had it. The Revision of the [Outcome] is the fencing
// token, which rises with every grant of this lock.
//
// A held lock is an item with the given value, whose revision is the token. It cannot be written. It
// passes on when the session ends, or when anybody deletes it: release it with [DeleteIf].
func Lock(key string, value []byte) []byte { return lockCommand(key, value, true) }

// TryLock is like [Lock], but does not wait. If the lock is held, the answer is an application error,
// and its [Outcome] has Conflict true and the holder's token.
func TryLock(key string, value []byte) []byte { return lockCommand(key, value, false) }

func lockCommand(key string, value []byte, wait bool) []byte {
	return appendBytes(appendFlag(start(OpLock, key, len(value)), wait), value)
}

// GetQuery reads key. Decode the answer with [DecodeItem]. The query can also be sent as a
// command or be part of a [Txn]. In both cases decode the answer with [DecodeOutcome].
func GetQuery(key string) []byte { return start(OpGet, key, 0) }

// List requests the items whose keys begin with Prefix, in key order.
type List struct {
	Prefix string
	// After, if set, restricts the list to keys greater than After. To continue a list,
	// pass the last key of the previous answer.
	After string
	// Limit is the maximum number of items, up to MaxListItems; 0 is DefaultListItems. An
	// answer can have fewer items although further items match, because the size of an answer
	// is limited.
	Limit int
	// KeysOnly omits the values.
	KeysOnly bool
}

// ListQuery encodes l. Decode the answer with [DecodeList].
func ListQuery(l List) []byte {
	b := appendString(start(OpList, l.Prefix, len(l.After)), l.After)
	b = binary.AppendUvarint(b, uint64(max(l.Limit, 0)))
	return appendFlag(b, l.KeysOnly)
}

// start encodes op and key, and reserves valueBytes for a value.
func start(op Op, key string, valueBytes int) []byte {
	const fixed = 1 + 4*binary.MaxVarintLen64
	b := make([]byte, 0, fixed+len(key)+valueBytes)
	return appendString(append(b, byte(op)), key)
}

// A Txn executes the operations in Then if all guards in If hold, and those in Else
// otherwise. If one operation gives an application error, none of them takes effect. An
// operation is what Put, Delete, Append, Add or GetQuery returns.
type Txn struct {
	If         []Guard
	Then, Else [][]byte
}

// Command encodes t.
func (t Txn) Command() []byte {
	b := []byte{byte(OpTxn)}
	b = binary.AppendUvarint(b, uint64(len(t.If)))
	for _, g := range t.If {
		b = g.append(b)
	}
	for _, ops := range [...][][]byte{t.Then, t.Else} {
		b = binary.AppendUvarint(b, uint64(len(ops)))
		for _, op := range ops {
			b = append(b, op...)
		}
	}
	return b
}

type guardKind uint8

const (
	guardRevision guardKind = 1
	guardValue    guardKind = 2
	guardExists   guardKind = 3
	guardAbsent   guardKind = 4
)

// A Guard is a condition on one key. Its encoding has a revision for kind 1, a value
// for kind 2, and nothing for kinds 3 (exists) and 4 (absent).
type Guard struct {
	kind     guardKind
	key      []byte
	revision uint64
	value    []byte
}

// RevisionIs holds if key has the given revision. Revision 0 means that key is absent.
func RevisionIs(key string, revision uint64) Guard {
	return Guard{kind: guardRevision, key: []byte(key), revision: revision}
}

// ValueIs holds if key exists and has exactly this value.
func ValueIs(key string, value []byte) Guard {
	return Guard{kind: guardValue, key: []byte(key), value: value}
}

// Exists holds if key exists.
func Exists(key string) Guard { return Guard{kind: guardExists, key: []byte(key)} }

// Absent holds if key does not exist.
func Absent(key string) Guard { return Guard{kind: guardAbsent, key: []byte(key)} }

func (g Guard) append(b []byte) []byte {
	b = appendBytes(append(b, byte(g.kind)), g.key)
	switch g.kind {
	case guardRevision:
		b = binary.AppendUvarint(b, g.revision)
	case guardValue:
		b = appendBytes(b, g.value)
	}
	return b
}
