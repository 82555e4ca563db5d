package fsmtest

import (
	"errors"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/envelope"
)

// A Caller is a client's session with a [Replica].
//
//	alice, bob := r.Caller("alice"), r.Caller("bob")
//	alice.Send("acquire")
//	call := bob.Send("acquire") // call.Waiting() is true
//	alice.End()
//	token, err := call.Answer()
type Caller struct {
	r     *Replica
	is    fsm.Caller
	ended bool
}

// Caller opens a session under a name of the access rules, which may be "". The machine needs
// Capabilities.Callers.
func (r *Replica) Caller(name string) *Caller {
	r.t.Helper()
	if !r.has.Callers {
		r.t.Fatal("the machine gets no callers: its Open must return Capabilities.Callers")
	}
	c := &Caller{r: r, is: fsm.Caller{Name: name}}
	r.callers = append(r.callers, c)
	return c
}

// ID is the caller's fsm.Caller.ID. It is 0 before its first command.
func (c *Caller) ID() uint64 { return c.is.ID }

// Send executes one command, which the machine answers at once or later.
func (c *Caller) Send(command string) *Call {
	c.r.t.Helper()
	if c.ended {
		c.r.t.Fatalf("%q is sent by a caller that has ended", command)
	}
	if c.is.ID == 0 {
		c.is.ID = c.r.Index + 1
	}
	return c.r.execute(command, c.is)
}

// Propose is Send and Answer in one, for commands that do not wait.
func (c *Caller) Propose(command string) (answer string, err error) {
	c.r.t.Helper()
	return c.Send(command).Answer()
}

// End ends the session, as its timeout or its client would. The machine gets a notice if it knows the caller.
func (c *Caller) End() {
	c.r.t.Helper()
	if c.is.ID != 0 && !c.ended {
		c.r.notify(fsm.Notice{Kind: fsm.CallerEnded, Caller: c.is.ID})
	}
	c.ended = true
}

// EndAllCallers ends all sessions at once, as the restore of a backup would.
func (r *Replica) EndAllCallers() {
	r.t.Helper()
	for _, c := range r.callers {
		c.ended = true
	}
	if r.callers = nil; r.has.Callers {
		r.notify(fsm.Notice{Kind: fsm.AllCallersEnded})
	}
}

// ErrCallEnded is the error of a call that was given up, or whose caller has ended, before its answer.
var ErrCallEnded = errors.New("the call has ended without an answer")

// A Call is a command that a [Caller] has sent.
type Call struct {
	// Index is the command's number.
	Index uint64

	r      *Replica
	caller uint64
	answer string
	err    error
}

// Waiting reports whether the answer is still to come.
func (c *Call) Waiting() bool { return c.r.waiting[c.Index] == c }

// Answer returns the machine's answer and application error. It does not block: the error is
// fsm.ErrLater while the call waits, and [ErrCallEnded] if it has stopped waiting without an answer.
func (c *Call) Answer() (answer string, err error) { return c.answer, c.err }

// GiveUp gives the machine the notice that the client no longer waits. The call then ends, unless the machine
// has answered it by the end of that tick. After the answer it plays a notice that has crossed the answer: the
// client keeps the answer, so the machine must not react.
func (c *Call) GiveUp() {
	c.r.t.Helper()
	if c.r.notify(fsm.Notice{Kind: fsm.CallGivenUp, Caller: c.caller, Call: c.Index}); c.Waiting() {
		c.end()
	}
}

func (c *Call) end() {
	c.err = ErrCallEnded
	delete(c.r.waiting, c.Index)
}

func (c *Call) settle(value []byte, refusal string) {
	c.answer, c.err = string(value), nil
	if refusal != "" {
		c.err = envelope.Refused(refusal)
	}
}

// notify ends the calls of the callers that a notice ends, and gives the notice to the machine.
func (r *Replica) notify(n fsm.Notice) {
	r.t.Helper()
	for _, c := range r.waiting {
		if n.EndsCaller(c.caller) {
			c.end()
		}
	}
	if r.Time.UnixNano() <= r.applied {
		r.Time = r.Time.Add(time.Duration(r.applied + 1 - r.Time.UnixNano()))
	}
	r.tick(n)
}
