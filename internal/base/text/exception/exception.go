// Package exception keeps the text of a state machine's exceptions and panics out of logs. That text may quote a command,
// and more people read a log than may read the group. The kind of the exception and the frames of its stack stay.
//
// It goes by the text, because errors cross nodes and files as text, and stored builds print their reports as they do. It
// leaves alone whatever else a state machine prints. exception.go has the rules, and handler.go applies them to a log.
package exception

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// LeftOut stands for the text.
const LeftOut = "[left out, because it may contain users' data: see 'diarchy group status']"

// Quoted is an error in a state machine's own words.
type Quoted string

func (q Quoted) Error() string { return string(q) }

// noEffect is in what the SDKs for SQLite print when they go on after an exception.
const noEffect = " has failed and had no effect"

// leadIn matches what precedes a state machine's words: the node's own phrases, those of the SDKs, and the names of exceptions.
var leadIn = regexp.MustCompile(`has thrown: (?:apply: )?(?:[\w.]+: )?|; its last output: |(?:^|: )panic: |(?:machine has|[Aa]pply|Snapshot|Restore|invariant) panicked: |` +
	`an invariant is broken: |\bthe timer "|` + noEffect + `[^:]*: |(?:Error|Exception): `)

// Cut returns a message up to where a state machine's words begin.
func Cut(message string) string {
	at := leadIn.FindStringIndex(message)
	if at == nil {
		return message
	}
	return strings.TrimSuffix(message[:at[1]], `"`) + LeftOut
}

// CutError is Cut for an error, which may also wrap a Quoted.
func CutError(err error) string {
	message := err.Error()
	if q, ok := errors.AsType[Quoted](err); ok && q != "" {
		if before, _, found := strings.Cut(message, string(q)); found {
			message = before + LeftOut
		}
	}
	return Cut(message)
}

// IsReport reports whether a line of a state machine's output tells of an exception, although it has no stack.
func IsReport(line string) bool { return strings.Contains(line, noEffect) }

var (
	// frame matches a frame of Go, with the function and the place as groups, or one of Python or Node.
	frame = regexp.MustCompile(`(?m)^(?:(\S+)\(.*\)|created by (\S+).*)\n(\t\S.*:\d+).*$|^goroutine \d+ .*\]:$|` +
		`^[ |]*  File ".*", line \d+, in \S+$|^    at .*:\d+:\d+\)?$`)
	// afterPythonFrame matches the last frame of a traceback, with its lines of code.
	afterPythonFrame = regexp.MustCompile(`(?s)^.*\n  File "[^\n]*\n(?:    [^\n]*\n)*`)
	// kind matches the start of a text that has none of the program's values.
	kind = regexp.MustCompile(`^(?:fatal error: [a-z ]+$|SIG[A-Z]+: [a-z ]+$|panic: runtime error: [a-z ]*[a-z]|[\w.]+:|[\w.]+(?:Error|Exception)$)`)
)

// Frames returns the frames of a crash report, without the arguments of calls.
func Frames(report string) string {
	var out strings.Builder
	for _, m := range frame.FindAllStringSubmatch(report, -1) {
		if m[3] != "" {
			m[0] = m[1] + m[2] + "\n" + m[3]
		}
		out.WriteString(m[0] + "\n")
	}
	return out.String()
}

// Text returns what the exception of a crash report says, in one line.
func Text(report string) string {
	if at := afterPythonFrame.FindStringIndex(report); at != nil {
		report = report[at[1]:]
	} else if at := frame.FindStringIndex(report); at != nil {
		report = report[:at[0]]
	}
	return fmt.Sprintf("%.500s", strings.Join(strings.Fields(report), " "))
}

// kindOf returns the type of a report's exception, or the runtime's own reason for a crash.
func kindOf(report string) string {
	first, _, _ := strings.Cut(report, "\n")
	found := kind.FindString(first)
	if strings.Contains(report, "\n  File \"") {
		found = kind.FindString(Text(report))
	}
	return strings.TrimSuffix(found, ":")
}
