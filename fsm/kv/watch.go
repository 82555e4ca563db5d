package kv

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"
)

// A Watch follows the items whose keys begin with a prefix. It first yields the existing items,
// and then every change. It does no input or output itself: send what Query returns to the
// group as a query, and pass the answer to Answer. All replicas of a group give the same
// changes in the same order, so the queries of one watch can go to different replicas.
type Watch struct {
	prefix   string
	keysOnly bool
	at       Position
	begin    bool
	listing  bool
	after    string // the watch has yielded the existing items up to this key
	caughtUp bool
	due      int64 // when the next item expires, 0 for never
	limit    int   // for the size of an answer, 0 for the group's
}

// NewWatch returns a watch that begins with the items that exist.
func NewWatch(prefix string, keysOnly bool) *Watch {
	return &Watch{prefix: prefix, keysOnly: keysOnly, begin: true, listing: true}
}

// ContinueWatch returns a watch that yields the changes after a position. The zero position
// stands for the present: the watch then yields only future changes.
func ContinueWatch(prefix string, keysOnly bool, after Position) *Watch {
	return &Watch{prefix: prefix, keysOnly: keysOnly, begin: after == Position{}, at: after}
}

// CopyWatch returns a watch that goes on like another one, given that one's Query and Position.
func CopyWatch(query []byte, at Position) (*Watch, error) {
	var r request
	if fault := r.decode(query, nil, 0); fault != "" {
		return nil, invalid("%s", fault)
	} else if r.op != OpWatch {
		return nil, invalid("the query is %v, not watch", r.op)
	}
	r.position.history = at.history
	return r.watch(), nil
}

func (r *request) watch() *Watch {
	return &Watch{prefix: string(r.key), after: string(r.after), keysOnly: r.keysOnly, at: r.position, begin: r.begin, listing: r.listing}
}

// WatchSince returns the query of a watch that yields no change from before a time, in Unix nanoseconds. If the watch
// would miss such a change, it gets ErrCompacted. The result is nil if the argument is no query of a watch. Plugins that were built
// with an older library refuse the result.
func WatchSince(query []byte, since int64) []byte {
	var r request
	if len(query) == 0 || Op(query[0]) != OpWatch || r.decode(query, nil, 0) != "" {
		return nil
	}
	return binary.AppendVarint(binary.AppendUvarint(r.watch().Query(), uint64(r.limit)), since)
}

// Prefix returns the beginning of the watched keys.
func (w *Watch) Prefix() string { return w.prefix }

// KeysOnly reports whether the watch omits the values.
func (w *Watch) KeysOnly() bool { return w.keysOnly }

// Limit asks for answers of at most the given size, or of one change if that is longer. 0 stands for
// the group's limit. Plugins that were built with an older library refuse a query with a limit.
func (w *Watch) Limit(bytes int) { w.limit = max(bytes, 0) }

// Skip tells the watch that none of its keys has changed from its position up to the command with the
// given number. The machine's events show that. A watch that skips goes on although the machine no
// longer keeps those changes.
func (w *Watch) Skip(number uint64) {
	if number > w.at.Number {
		w.at.Number, w.at.skip = number, 0
	}
}

// ChangeKind says what happened to an item.
type ChangeKind uint8

// The kinds of changes.
const (
	Existing ChangeKind = 1 // the item existed when the watch began
	Written  ChangeKind = 2
	Deleted  ChangeKind = 3
	Expired  ChangeKind = 4
	// Progress is not a change. It means that the watch has yielded all changes before Position.
	// The first Progress comes after the items that existed at the start.
	Progress ChangeKind = 5
)

func (k ChangeKind) String() string {
	if k > Progress {
		k = 0
	}
	return [...]string{"unknown", "existing", "written", "deleted", "expired", "progress"}[k]
}

// A Change is one change of an item. A removed item has no value, but keeps its last
// revision and expiry.
type Change struct {
	Kind ChangeKind
	Item Item
	// Position is where a watch continues after this change. It is zero while the watch
	// yields the items that existed at its start.
	Position Position
}

// Removed reports whether the item no longer exists.
func (c *Change) Removed() bool { return c.Kind == Deleted || c.Kind == Expired }

// A Position is a point between two changes of a group's items. All replicas of the group
// understand it. Its text form begins with Number, and is otherwise opaque.
type Position struct {
	// Number is the number of the last command before this point. If only this field is set,
	// the point comes directly after that command, whatever the group's history is.
	Number uint64
	// expired: all items that expire up to this time were removed before this point, and so were those
	// of the sessions that ended up to then.
	expired int64
	// skip is the number of changes between two points: the point that Number and expired
	// describe, and this Position.
	skip uint64
	// history is the beginning of the id of the group's history, 0 if unknown.
	history uint32
}

// String returns the text form.
func (p Position) String() string {
	text := strconv.FormatUint(p.Number, 10)
	if p.expired == 0 && p.skip == 0 && p.history == 0 {
		return text
	}
	b := binary.BigEndian.AppendUint32(nil, p.history)
	b = binary.AppendVarint(b, p.expired)
	if p.skip > 0 {
		b = binary.AppendUvarint(b, p.skip)
	}
	return text + "." + hex.EncodeToString(b)
}

// MarshalText implements [encoding.TextMarshaler].
func (p Position) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// ParsePosition reads a position's text form. It also accepts the number of a command, and
// "now" for the zero position.
func ParsePosition(text string) (Position, error) {
	if text == "now" {
		return Position{}, nil
	}
	number, rest, more := strings.Cut(text, ".")
	n, err := strconv.ParseUint(number, 10, 64)
	b, hexErr := hex.DecodeString(rest)
	if err != nil || hexErr != nil || more && len(b) < 4 {
		return Position{}, invalid("%.60q is no position: send a position as you received it", text)
	}
	p := Position{Number: n}
	if more {
		p.history = binary.BigEndian.Uint32(b)
		c := cursor{b: b[4:]}
		if p.expired = c.varint(); len(c.b) > 0 {
			p.skip = c.uvarint()
		}
		if c.end() != "" {
			return Position{}, invalid("%.60q is no position: send a position as you received it", text)
		}
	}
	return p, nil
}

// Query returns the next query.
func (w *Watch) Query() []byte {
	b := appendString(start(OpWatch, w.prefix, len(w.after)), w.after)
	b = appendFlag(appendFlag(appendFlag(b, w.keysOnly), w.begin), w.listing)
	if b = w.at.append(b); w.limit > 0 {
		b = binary.AppendUvarint(b, uint64(w.limit))
	}
	return b
}

func (p *Position) append(b []byte) []byte {
	b = binary.AppendUvarint(b, p.Number)
	b = binary.AppendVarint(b, p.expired)
	return binary.AppendUvarint(b, p.skip)
}

func (c *cursor) position() Position {
	return Position{Number: c.uvarint(), expired: c.varint(), skip: c.uvarint()}
}

// Position is where a watch can continue later. It is zero until the watch has yielded all
// items that existed at its start.
func (w *Watch) Position() Position {
	if w.listing {
		return Position{}
	}
	return w.at
}

// Due is when the next item expires, in Unix nanoseconds; 0 for never. The expiry causes a
// change without a command.
func (w *Watch) Due() int64 { return w.due }

// CaughtUp reports whether the last answer had everything up to the replica's state. If so,
// wait before you send the next query: for an event of a watched key. If the machine is of an earlier
// release, and has no events, wait until the group's next command, or until Due.
func (w *Watch) CaughtUp() bool { return w.caughtUp }

// Errors of Watch.Answer. After either of them, begin a new watch with NewWatch, which yields
// the items that exist now.
var (
	ErrCompacted    = errors.New("the changes after this position are no longer kept, or are older than the access token")
	ErrOtherHistory = errors.New("the group was restored, recovered or created again since this position")
)

// Answer returns the changes in the answer to the last query. The parameter "history" is the id
// of the history that the answer is from.
func (w *Watch) Answer(b []byte, history [16]byte) ([]Change, error) {
	a, err := decodeWatched(b)
	if err != nil {
		return nil, err
	}
	id := binary.BigEndian.Uint32(history[:])
	switch {
	case w.at.history != 0 && w.at.history != id:
		return nil, ErrOtherHistory
	case a.gone:
		return nil, ErrCompacted
	}
	for i := range a.changes {
		if c := &a.changes[i]; w.listing {
			c.Position = Position{}
		} else {
			c.Position.history = id
		}
	}
	if n := len(a.changes); n > 0 && a.changes[n-1].Kind == Existing {
		w.after = a.changes[n-1].Item.Key
	}
	w.at, w.begin, w.listing, w.caughtUp = a.at, false, a.listing, !a.more && !a.listing
	w.at.history, w.due = id, a.due
	return a.changes, nil
}

// watched is the answer to a query of a Watch.
type watched struct {
	gone, more, listing bool
	at                  Position
	due                 int64
	changes             []Change
	room                int // for more changes, in bytes
}

// bytesMax is an upper limit for the size of a change in an answer.
func (c *Change) bytesMax() int { return len(c.Item.Key) + len(c.Item.Value) + 7*binary.MaxVarintLen64 }

func appendWatched(w *watched) []byte {
	size := watchedHeadMax
	for i := range w.changes {
		size += w.changes[i].bytesMax()
	}
	b := make([]byte, 0, size)
	b = appendFlag(appendFlag(appendFlag(append(b, byte(OpWatch)), w.gone), w.more), w.listing)
	b = binary.AppendVarint(w.at.append(b), w.due)
	b = binary.AppendUvarint(b, uint64(len(w.changes)))
	for i := range w.changes {
		c := &w.changes[i]
		b = c.Position.append(append(b, byte(c.Kind)))
		b = appendItem(b, &item{key: []byte(c.Item.Key), revision: c.Item.Revision, expires: c.Item.Expires}, c.Item.Value)
	}
	return b
}

func decodeWatched(b []byte) (w watched, err error) {
	c := cursor{b: b}
	if op := Op(c.byte()); op != OpWatch {
		return w, invalid("the answer is to %v, not to watch", op)
	}
	w = watched{gone: c.flag(), more: c.flag(), listing: c.flag(), at: c.position(), due: c.varint()}
	for range c.count() {
		if c.fault != "" {
			break
		}
		kind := ChangeKind(c.byte())
		if kind < Existing || kind > Expired {
			c.fail("unknown kind of change")
		}
		w.changes = append(w.changes, Change{Kind: kind, Position: c.position(), Item: readItem(&c)})
	}
	if fault := c.end(); fault != "" {
		return w, invalid("answer: %s", fault)
	}
	return w, nil
}
