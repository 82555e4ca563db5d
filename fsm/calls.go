package fsm

import (
	"bytes"
	"cmp"
	"encoding/gob"
	"encoding/json"
	"errors"
	"iter"
	"slices"
)

// A Caller is the session in which a client sends its commands.
type Caller struct {
	// ID is the Index of the caller's first command, so no two callers of a group have the same. It is 0
	// for a command without a session, and while a node of the cluster runs a release without callers.
	ID uint64
	// Name is the name of the token or certificate that opened the session; "" without access rules.
	Name string
}

// Later is the Result.Err of a command that the machine will answer later, with an [Answer]. The command
// is then a call, on which its client waits. It needs Capabilities.Callers and an Entry.Caller.
//
// It is an error's text so that a client that cannot wait never mistakes it for success.
const Later = "the answer comes later: wait for this call"

var (
	// ErrLater is how Typed.Handle returns [Later].
	ErrLater = errors.New(Later)
	// ErrNoCaller refuses a command that would have to wait, but has no Entry.Caller.
	ErrNoCaller = errors.New("this command would have to wait for its answer, which needs a session, and feature level 4")
)

// A Call is a command that waits for its answer.
type Call struct {
	// Index is the command's Entry.Index, and Caller its Caller.ID.
	Index  uint64 `json:"index"`
	Caller uint64 `json:"caller"`
}

// A Notice tells a machine with Capabilities.Callers that a client no longer waits, or is gone. It may
// name a caller or a call that the machine does not know. A machine ignores kinds that it does not know.
type Notice struct {
	Kind NoticeKind
	// Caller is a Caller.ID, and Call an Entry.Index. Each is 0 unless the kind names it.
	Caller, Call uint64
}

// NoticeKind says what has happened.
type NoticeKind uint8

// The kinds of notices.
const (
	// CallerEnded: the caller's session was closed, has timed out, or has made room for another.
	CallerEnded NoticeKind = 1
	// CallGivenUp: the caller no longer waits for the call. It means nothing for a call that the machine has
	// answered: the notice has crossed the answer, and the client gets the answer. So it must never take back
	// what an answer has given. The client chooses the call's number, so check that the call is this
	// caller's. [Calls.Drop] heeds both rules.
	CallGivenUp NoticeKind = 2
	// AllCallersEnded: a backup was restored, or the group was recovered from a lost quorum.
	AllCallersEnded NoticeKind = 3
)

// EndsCaller reports whether the caller with the given ID is gone. Release what it holds.
func (n Notice) EndsCaller(id uint64) bool {
	return n.Kind == AllCallersEnded || n.Kind == CallerEnded && n.Caller == id
}

// EndsCall reports whether nobody waits for a call any more.
//
// Deprecated: it is true also for a call that was answered, whose client has the answer. Use
// [Notice.EndsCaller] for what an answer has given, and [Calls.Drop] or [Calls.Withdraw] for calls that wait.
func (n Notice) EndsCall(c Call) bool { return n.endsWait(c) }

// endsWait is only for a call that still waits.
func (n Notice) endsWait(c Call) bool {
	return n.EndsCaller(c.Caller) || n.Kind == CallGivenUp && c == Call{n.Call, n.Caller}
}

// Calls is a queue of waiting calls, the oldest first. Keep it in the machine's state: [SnapshotJSON] and
// [SnapshotGob] include it. The zero value is empty. It is not safe for concurrent use, and a copy must
// not be changed.
type Calls struct{ queue []Call }

// Wait adds a command to the queue. Return its result from Typed.Handle: it is [ErrLater], or
// [ErrNoCaller] if the command cannot wait.
func (c *Calls) Wait(e Entry) error {
	if e.Caller.ID == 0 {
		return ErrNoCaller
	}
	c.queue = append(c.queue, Call{e.Index, e.Caller.ID})
	return ErrLater
}

// Next removes and returns the oldest call.
func (c *Calls) Next() (call Call, ok bool) {
	if len(c.queue) == 0 {
		return call, false
	}
	call, c.queue = c.queue[0], c.queue[1:]
	return call, true
}

// Remove removes the call with the given Index, and reports whether it was waiting.
func (c *Calls) Remove(index uint64) bool {
	i, ok := slices.BinarySearchFunc(c.queue, index, func(c Call, index uint64) int { return cmp.Compare(c.Index, index) })
	if ok {
		c.queue = slices.Delete(c.queue, i, i+1)
	}
	return ok
}

// Drop removes the calls that a notice ends.
func (c *Calls) Drop(n Notice) { c.queue = slices.DeleteFunc(c.queue, n.endsWait) }

// Withdraw is like Drop, and returns the calls, the oldest first. None of them was answered, so the machine
// can forget whatever else it keeps for them.
func (c *Calls) Withdraw(n Notice) (withdrawn []Call) {
	for _, call := range c.queue {
		if n.endsWait(call) {
			withdrawn = append(withdrawn, call)
		}
	}
	c.Drop(n)
	return withdrawn
}

// Len is the number of waiting calls.
func (c *Calls) Len() int { return len(c.queue) }

// All yields the calls, the oldest first. The queue must not change meanwhile.
func (c *Calls) All() iter.Seq[Call] { return slices.Values(c.queue) }

// MarshalJSON writes the calls as an array.
func (c Calls) MarshalJSON() ([]byte, error) { return json.Marshal(append([]Call{}, c.queue...)) }

// UnmarshalJSON replaces the calls.
func (c *Calls) UnmarshalJSON(b []byte) error {
	c.queue = nil
	return json.Unmarshal(b, &c.queue)
}

// GobEncode is like MarshalJSON.
func (c Calls) GobEncode() ([]byte, error) {
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(c.queue)
	return b.Bytes(), err
}

// GobDecode replaces the calls.
func (c *Calls) GobDecode(b []byte) error {
	c.queue = []Call{} // gob leaves out a zero value, so with nil the next snapshot would differ from this one
	return gob.NewDecoder(bytes.NewReader(b)).Decode(&c.queue)
}
