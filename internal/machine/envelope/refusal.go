package envelope

import (
	"errors"
	"strings"
)

// declared is a typed.Refusal. That package imports this one.
type declared interface {
	error
	MatchesText(text string) bool
}

// RefusalFirst returns a handler's error with a text by which callers recognise the declared refusal that it wraps, if any.
// They look only at the start of the text, because the rest may quote what a client has sent.
func RefusalFirst(err error) error {
	refusal, ok := errors.AsType[declared](err)
	if !ok || refusal.MatchesText(err.Error()) {
		return err
	}
	return &reworded{err, refusal.Error() + ": " + strings.TrimSuffix(err.Error(), ": "+refusal.Error())}
}

type reworded struct {
	cause error
	text  string
}

func (e *reworded) Error() string { return e.text }
func (e *reworded) Unwrap() error { return e.cause }

// QueryRefusal returns the state machine's own text from the message of a query's error with the code "invalid".
// It returns false if the node has rejected the query.
func QueryRefusal(message string) (text string, ok bool) {
	return strings.CutPrefix(message, "query: ")
}

// Refused returns the caller's error for a state machine's text. It matches the declared refusal in that text, and wraps
// the errors of the caller's library.
func Refused(text string, wrapped ...error) error { return &refused{text, wrapped} }

type refused struct {
	text    string
	wrapped []error
}

func (e *refused) Error() string   { return e.text }
func (e *refused) Unwrap() []error { return e.wrapped }

func (e *refused) Is(target error) bool {
	refusal, ok := target.(declared)
	return ok && refusal.MatchesText(e.text)
}
