package service

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"time"
	"unicode"
)

// A SelectQuery is one statement of SQL.
type SelectQuery struct {
	Statement string `json:"statement"`
	// Limit is how many rows are returned at most; 0 for SelectLimit.
	Limit int `json:"limit"`
	// Consistency is that of the read. The leader always answers, so Stale is the same as FromLeader.
	Consistency Consistency `json:"consistency,omitempty"`
}

// The limits of a SelectQuery and of its rows.
const (
	SelectLimit, SelectLimitMax = 1000, 100_000
	StatementBytesMax           = 32 << 10
	SelectBytesMax              = 2 << 20
	SelectTimeMax               = time.Minute
)

// A Selection is the answer to a SelectQuery.
type Selection struct {
	// The statement has seen the command with this Number, and perhaps later ones.
	Number  uint64   `json:"number"`
	Columns []string `json:"columns"`
	// Rows are JSON arrays, as in fsm.Selection. More says that a limit has cut some off.
	Rows []json.RawMessage `json:"rows"`
	More bool              `json:"more"`
}

// A StateQuery selects a part of a state.
type StateQuery struct {
	// Path is a JSON pointer, whose first slash may be missing; "" for the whole state.
	Path string `json:"path"`
	// From is how many members of that value are left out, or how many characters of a string.
	From int64 `json:"from"`
	// Limit is how many members are returned at most; 0 for StateLimit.
	Limit int `json:"limit"`
	// Unasked is for a view that renews itself. It gets ErrConflict in place of a long capture in a group of one replica.
	Unasked bool `json:"unasked,omitempty"`
}

// The default and the maximum of StateQuery.Limit.
const StateLimit, StateLimitMax = 100, 1000

// State is a part of a machine's state.
type State struct {
	// Number is that of the last command before the capture, and Age the time since. Current says that the
	// machine has executed nothing since then.
	Number  uint64        `json:"number"`
	Age     time.Duration `json:"age"`
	Current bool          `json:"current"`
	// Value has dates in place of the nanoseconds of timers.
	Value json.RawMessage `json:"value"`
	Cuts  []StateCut      `json:"cuts,omitempty"`
	// Tables: the state is a database, with an array for each table and an object for each row. It needs no capture.
	Tables bool `json:"tables,omitempty"`
	// Waiting is not from the capture, but from about now.
	Waiting WaitingCalls `json:"waiting"`
}

// A StateCut is an object, array or string that is not whole: it has Size members or characters, of which Shown
// are there, after the first From.
type StateCut struct {
	Path  string `json:"path"`
	From  int64  `json:"from"`
	Shown int64  `json:"shown"`
	Size  int64  `json:"size"`
	// AtLeast: the rows of a table were not counted further than Size.
	AtLeast bool `json:"at_least,omitempty"`
}

// WaitingCalls are the commands that wait for their answers.
type WaitingCalls struct {
	Count  int           `json:"count"`
	Oldest []SeenCommand `json:"oldest,omitempty"`
}

// An ActivityQuery selects parts of an Activity.
type ActivityQuery struct {
	// Output asks for the plugin's output after the time After, and for the stack of a halt.
	Output bool      `json:"output"`
	After  time.Time `json:"after"`
	// Brief leaves out all but Node, Machine, Number, Halt and Output.
	Brief bool `json:"brief"`
}

// Activity is what a group's machine has done lately. Its lists have the newest last.
type Activity struct {
	// Node is the name of the replica's node.
	Node    string        `json:"node"`
	Machine MachineStatus `json:"machine"`
	// Number is that of the last command that was executed.
	Number   uint64        `json:"number"`
	Halt     *SeenHalt     `json:"halt,omitempty"`
	Commands []SeenCommand `json:"commands,omitempty"`
	Events   []SeenEvent   `json:"events,omitempty"`
	Waiting  WaitingCalls  `json:"waiting"`
	// Callers has the newest of CallerCount.
	Callers     []SeenCaller `json:"callers,omitempty"`
	CallerCount int          `json:"caller_count"`
	Output      []OutputLine `json:"output,omitempty"`
	// OutputLost says that lines between ActivityQuery.After and the first one are no longer kept.
	OutputLost bool `json:"output_lost,omitempty"`
	// The examples are missing until a new instance of the machine has made them.
	ExampleCommands [][]byte `json:"example_commands,omitempty"`
	ExampleQueries  [][]byte `json:"example_queries,omitempty"`
}

// WithoutHistory returns the activity without what needs MayReadHistory: the commands that were executed or have
// crashed the machine, and the events. Waiting calls are a part of the present state.
func (a Activity) WithoutHistory() Activity {
	a.Commands, a.Events = nil, nil
	if a.Halt != nil {
		a.Halt = &SeenHalt{Exception: a.Halt.Exception, Stack: a.Halt.Stack}
	}
	return a
}

// An Excerpt is the beginning of Size bytes.
type Excerpt struct {
	Data []byte `json:"data"`
	Size int    `json:"size"`
}

// ExcerptBytes is how much an Excerpt has at most, except in a SeenHalt.
const ExcerptBytes = 512

// ExcerptOf shares the bytes with its argument.
func ExcerptOf(b []byte) Excerpt { return Excerpt{b[:min(len(b), ExcerptBytes)], len(b)} }

// SeenCommand is a command that was executed. What is no longer known of it is zero.
type SeenCommand struct {
	Number  uint64    `json:"number"`
	Time    time.Time `json:"time,omitzero"`
	Command Excerpt   `json:"command,omitzero"`
	// Caller and CallerName are those of fsm.Caller.
	Caller     uint64 `json:"caller,omitempty"`
	CallerName string `json:"caller_name,omitempty"`
	// Outcome is one of the constants below, or "" if nobody looked when the command was executed.
	Outcome string `json:"outcome,omitempty"`
	// Answer is the machine's answer, or the text of its refusal.
	Answer Excerpt `json:"answer,omitzero"`
}

// The values of SeenCommand.Outcome.
const (
	OutcomeAnswered   = "answered"
	OutcomeRefused    = "refused"
	OutcomeWaiting    = "waiting"
	OutcomeUnanswered = "unanswered" // the call was given up, or its session has ended
)

// SeenEvent is an event of the command with the number, or else of a timer or notice after it.
type SeenEvent struct {
	Number uint64    `json:"number"`
	Tick   bool      `json:"tick,omitempty"`
	Time   time.Time `json:"time"`
	Topic  []byte    `json:"topic"`
	Data   Excerpt   `json:"data"`
}

// SeenCaller is a session that has sent a command. Its ID is the number of the first.
type SeenCaller struct {
	ID      uint64        `json:"id"`
	Name    string        `json:"name,omitempty"`
	Timeout time.Duration `json:"timeout,omitempty"`
	Waiting int           `json:"waiting,omitempty"`
}

// SeenHalt adds to MachineStatus.Halted.
type SeenHalt struct {
	// Exception is its cause in the machine's own words, if there are any.
	Exception string  `json:"exception"`
	Command   Excerpt `json:"command"`
	// Stack is missing if the node has been restarted since the crash.
	Stack string `json:"stack,omitempty"`
}

// An OutputLine is a line that a plugin has printed, or the whole report of a crash. No two have the same time.
type OutputLine struct {
	Time  time.Time `json:"time"`
	Text  string    `json:"text"`
	Crash bool      `json:"crash,omitempty"`
}

// KindOf names an example by its first word, or by the first value if that word is the name of a field such as "op".
func KindOf(example []byte) string {
	words := bytes.FieldsFunc(example, func(r rune) bool { return !unicode.IsLetter(r) && r != '_' && r != '-' })
	if len(words) > 1 && slices.Contains([]string{"op", "type", "kind"}, strings.ToLower(string(words[0]))) {
		words = words[1:]
	}
	if len(words) == 0 {
		return ""
	}
	return string(words[0])
}
