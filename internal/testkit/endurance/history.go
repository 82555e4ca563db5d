// Package endurance judges the endurance test, in which one cluster lives through the events of an ordinary year.
//
// Everything here is a pure function of a [History]. Read judge.go for the rules. The test that makes the history is
// sdks/suite/endurance_linux_test.go, and docs/internals/endurance.md describes both.
package endurance

import (
	"fmt"
	"time"
)

// A History is what the users and the operator of a cluster have seen. Each list is in the order in which its elements ended.
type History struct {
	Episodes []Episode
	Requests []Request
	Orders   []Order
	Probes   []Probe
}

// A Span is an interval. All times count from the start of the run.
type Span struct{ Begin, End time.Duration }

func (s Span) overlaps(o Span) bool { return s.Begin <= o.End && o.Begin <= s.End }
func (s Span) covers(o Span) bool   { return s.Begin <= o.Begin && o.End <= s.End }

// has includes End but not Begin, so that adjacent spans share no instant.
func (s Span) has(t time.Duration) bool { return s.Begin < t && t <= s.End }

func (s Span) String() string {
	return fmt.Sprintf("%v to %v", s.Begin.Round(time.Millisecond), s.End.Round(time.Millisecond))
}

// A Class says which errors an event may cause.
type Class int

const (
	Planned  Class = iota // none
	Overload              // "busy", while it lasts
	Fault                 // any, until status says that all is well
)

// An Episode is an event and its aftermath. It ends when the next one begins.
type Episode struct {
	Span
	Event    string
	Class    Class
	EventEnd time.Duration
	// Usage is measured at the end.
	Usage map[Gauge]float64
}

// A Request is one call of a client library, with all its retries.
type Request struct {
	Span
	Client, Group string
	// Key is what a command writes, and no other does. A query has none.
	Key string
	// The error, if any, as in docs/reference/errors.md.
	Code, Happened, Message string
}

func (r Request) failed() bool { return r.Code != "" }

func (r Request) String() string {
	outcome := "acknowledged"
	if r.failed() {
		outcome = fmt.Sprintf("%s (happened: %s): %s", r.Code, r.Happened, r.Message)
	}
	return fmt.Sprintf("%s to %s, %v: %s", r.Client, r.Group, r.Span, outcome)
}

// A Probe is one call of 'diarchy status'.
type Probe struct {
	Span
	Well bool
}

// A Gauge is a resource of one kind of process.
type Gauge struct {
	Name string
	// Allowance is the level up to which the usage may grow at any time.
	Allowance float64
}
