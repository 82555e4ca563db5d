// Package kv is the built-in key-value machine, with the encoding of its commands,
// queries and answers. Its name is "kv", its version "1".
//
// It is an ordinary [fsm.Machine] and runs in the host or behind plugins/sdk. A client
// builds commands with [Put], [Delete], [CAS] and the other functions in command.go. It
// reads the answers with [DecodeOutcome], [DecodeItem] and [DecodeList] (answer.go), and
// follows changes with a [Watch]. Command lines use the text form in text.go. To learn
// how the machine works, read machine.go, then store.go.
//
// # State
//
// The state is a set of items, ordered by key. An item has a value, a revision and
// perhaps an expiry time. An empty value is not the same as no item. The revision is
// the number of the command that last wrote the item ([fsm.Entry.Index]). An expired
// item is treated as absent, even before it is removed. A command compares the expiry
// with [fsm.Entry.Time], and a query with [fsm.Query.Time].
//
// Keys have 1 to [MaxKeyBytes] bytes and no NUL. Values have up to [MaxValueBytes].
// Towards the group's quota, an item counts with its key, its value and [ItemOverhead].
//
// An item can belong to a session instead of having an expiry ([PutInSession]). A lock is such an
// item with a queue of waiters ([Lock], locks.go). Each waiter counts like an item.
//
// Each replica also keeps the newest changes, for watches (recent.go). These changes are not
// part of the state.
//
// # Encoding
//
// A command or query is one code byte (see [Op]), followed by its fields. In the table,
// "bytes" is a uvarint length and that many bytes. "uvarint" and "varint" are those of
// encoding/binary. ttl is a uvarint of nanoseconds, 0 for none.
//
//	1 put        key bytes, ttl, value bytes
//	2 delete     key bytes
//	3 cas        key bytes, revision uvarint, ttl, value bytes
//	4 delete-if  key bytes, revision uvarint
//	5 append     key bytes, value bytes
//	6 add        key bytes, delta varint
//	7 get        key bytes                                    (also a query)
//	8 txn        guards, then, else: each a uvarint count and that many elements
//	9 list       prefix bytes, after bytes, limit uvarint, flags byte   (a query)
//	10 watch     a query whose encoding only [Watch] needs to know
//	11 put-in-session  key bytes, value bytes
//	12 lock      key bytes, wait byte, value bytes
//
// A guard is a kind byte, a key, and the revision or value to compare with (see
// [Guard]). The operations of a transaction are encoded as commands 1, 2, 5, 6 and 7.
//
// An answer begins with the code of its command or query, followed by:
//
//	1 to 6       ok byte, revision uvarint; 5 and 6 add a varint (new length or number)
//	11, 12       ok byte, revision uvarint
//	7 get        ok byte; if 1, an item
//	8 txn        ok byte, revision uvarint, count uvarint, that many answers
//	9 list       more byte, count uvarint, that many items
//
// An item is key bytes, value bytes, revision uvarint, expiry varint (Unix nanoseconds,
// 0 for never).
//
// snapshot.go describes the format of snapshots.
package kv
