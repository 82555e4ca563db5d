package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
)

// Place is the place where a value was set: a file and line, a variable or a flag.
type Place struct {
	// File is a path, "environment" or "flag"; Line is 0 for the last two.
	File string
	Line int
	// Name is the name of the variable or flag.
	Name string
}

func (p Place) String() string {
	switch {
	case p.Line > 0:
		return fmt.Sprintf("%s:%d", p.File, p.Line)
	case p.Name != "":
		return p.File + " " + p.Name
	}
	return p.File
}

// Problem is an error or a warning. A warning does not keep a node from starting.
type Problem struct {
	At      Place
	Warning bool
	Message string
	cause   error // may be nil
}

func (p Problem) String() string {
	var b strings.Builder
	if at := p.At.String(); at != "" {
		b.WriteString(at + ": ")
	}
	if p.Warning {
		b.WriteString("warning: ")
	}
	b.WriteString(p.Message)
	return b.String()
}

// Problems are all errors and warnings, sorted by their places.
type Problems []Problem

// Err returns the problems as an error, or nil if all are warnings.
func (ps Problems) Err() error {
	if slices.ContainsFunc(ps, func(p Problem) bool { return !p.Warning }) {
		return &Error{Problems: ps}
	}
	return nil
}

// Warnings returns only the warnings.
func (ps Problems) Warnings() Problems {
	var out Problems
	for _, p := range ps {
		if p.Warning {
			out = append(out, p)
		}
	}
	return out
}

// Error is the error for an invalid configuration.
type Error struct{ Problems Problems }

func (e *Error) Error() string {
	lines := make([]string, 0, len(e.Problems))
	for _, p := range e.Problems {
		lines = append(lines, p.String())
	}
	return strings.Join(lines, "\n")
}

// Unwrap returns the causes, such as a file that does not exist.
func (e *Error) Unwrap() (causes []error) {
	for _, p := range e.Problems {
		if p.cause != nil {
			causes = append(causes, p.cause)
		}
	}
	return causes
}

// Add adds an error.
func (ps *Problems) Add(at Place, format string, args ...any) {
	*ps = append(*ps, Problem{At: at, Message: fmt.Sprintf(format, args...)})
}

// Warn adds a warning.
func (ps *Problems) Warn(at Place, format string, args ...any) {
	*ps = append(*ps, Problem{At: at, Warning: true, Message: fmt.Sprintf(format, args...)})
}

// sorted sorts the problems by file and line and removes duplicates.
func (ps Problems) sorted() Problems {
	slices.SortStableFunc(ps, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.At.File, b.At.File), cmp.Compare(a.At.Line, b.At.Line))
	})
	return slices.CompactFunc(ps, func(a, b Problem) bool { return a.String() == b.String() })
}

// Reason returns an error's text without the path, which the message already names.
func Reason(err error) string {
	if pe, ok := errors.AsType[*fs.PathError](err); ok {
		return pe.Err.Error()
	}
	return err.Error()
}
