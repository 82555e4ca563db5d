// Package outcome finds the results that would mislead a caller: an error that is no rejection (lost.go), and a
// success from which JSON has dropped an error (dropped.go). It changes no result, because replicas of different
// releases hash and compare them.
package outcome

import (
	"fmt"
	"strings"
)

// The texts with which a node replaces a result. Like those of the libraries below, they are part of the replicated
// format, and must never change. Released plugins have no other way to say that a result is lost.
const (
	// TooLarge takes the size and the limit. Plugins write it too.
	TooLarge = tooLargePrefix + "%d > %d)"
	// Executed follows TooLarge if the node knows that the command has succeeded.
	Executed = ": the command was executed, but its result is lost"
	// AnswerTooLarge is for a deferred result, and takes the limit.
	AnswerTooLarge = answerPrefix + "%d" + answerSuffix
	// LaterWithoutCallers and LaterWithoutSession are for a command that cannot wait for its deferred result.
	LaterWithoutCallers = "the machine wants to answer later, but its Open does not return Capabilities.Callers"
	LaterWithoutSession = "the machine has executed the command and wants to answer later, which needs a session"

	tooLargePrefix             = "result too large ("
	answerPrefix, answerSuffix = "the machine's answer is over the group's limit of ", " bytes (limits.result_bytes), and is lost"
)

// A pattern is the start and the end of a text.
type pattern struct{ prefix, suffix string }

func (p pattern) matches(text string) bool {
	return strings.HasPrefix(text, p.prefix) && strings.HasSuffix(text, p.suffix)
}

var alwaysLost = []pattern{
	{tooLargePrefix, Executed},
	{answerPrefix, answerSuffix},
	{LaterWithoutCallers, ""},
	{LaterWithoutSession, ""},
	{"the answer, a ", ", cannot be written as JSON"}, // fsm.Typed
	{"the answer, a ", ", cannot be written"},         // sdk.EncodeProto
	{"raftfsm: cannot encode the result of type ", ""},
	{"the command was executed, but its answer cannot be written as JSON", ""}, // Python and TypeScript, also on SQLite
}

// unencodable is the error of envelope.EncodeValue. Package typed keeps the command's changes, and package sqlite undoes them.
var unencodable = pattern{"a ", " cannot be written as JSON"}

const (
	// pluginLimit is fsmpb.ResultBytesMax. A plugin replaces longer successes and rejections alike.
	pluginLimit = 4 << 20
	// lostTextBytes is room for any text in this file. A tiny limit replaces even those.
	lostTextBytes = 256
)

// A Source says what has produced a result. The zero value assumes nothing.
type Source struct {
	// SQL is that of fsm.Capabilities.
	SQL bool
	// SaysExecuted: the node adds [Executed] to every success that is too large.
	SaysExecuted bool
}

// IsLost reports whether a result's error text stands for a result that could not be delivered. The command's
// changes have then stayed, or may have. Any other text is the state machine's rejection.
func (s Source) IsLost(text string) bool {
	for _, p := range alwaysLost {
		if p.matches(text) {
			return true
		}
	}
	if !(pattern{tooLargePrefix, ")"}).matches(text) {
		return !s.SQL && unencodable.matches(text)
	}
	var size, limit int
	if _, err := fmt.Sscanf(text, TooLarge, &size, &limit); err != nil {
		return false
	}
	return !s.SaysExecuted || limit == pluginLimit || size <= lostTextBytes
}
