package main

import (
	_ "embed"
	"regexp"
	"strings"

	"github.com/diarchy/diarchy/internal/base/text/mark"
)

const (
	module    = "github.com/diarchy/diarchy"
	timeLimit = "panic: test timed out after "
)

//go:embed retried.txt
var retriedText string

// A list has the tests that may be retried, each with the only message for which it is, or "" for any.
type list map[listed]string

// A listed test has its package's import path, and its name without marks.
type listed struct{ pkg, test string }

func parseList(text string) list {
	l := list{}
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) >= 2 && !strings.HasPrefix(line, "#") {
			l[listed{module + strings.TrimPrefix(words[0], "."), words[1]}] = strings.Join(words[2:], " ")
		}
	}
	return l
}

var (
	// These two also match in the output of a program that a test has started, and prints.
	markedLine = regexp.MustCompile(`(` + dataRace + `|` + mark.Unsafe + `|` + mark.Repeated + `).*`)
	// loggedPanic has the words of Go's runtime, and those for a panic that net/http or a node has recovered from.
	loggedPanic = regexp.MustCompile(`(\bpanic: |\bfatal error: |\bpanic serving |ended in a panic|\bpanicked|internal error; see the node's log).*`)

	timedOut = regexp.MustCompile(`(?m)^(` + timeLimit + `|\*\*\* Test killed.* ran too long)`)
	// messageLine is the first line of what a test has passed to Error, Fatal or Log.
	messageLine = regexp.MustCompile(`(?m)^ +\S+\.go:\d+: .*`)
)

// whyFinal returns why a failure gets no retry, or "" if it gets one.
func (l list) whyFinal(f failure) string {
	name, _, _ := strings.Cut(f.test, "_")
	message, isListed := l[listed{f.pkg, name}]
	switch marked := markedLine.FindString(f.output); {
	case marked != "":
		return marked
	case f.crash != "":
		return strings.TrimSpace(f.crash)
	case f.test == "" && timedOut.MatchString(f.output):
		return "it has timed out"
	case f.test == "":
		return "it could not be built, or has failed outside of its tests"
	case !isListed:
		return "see its output above"
	case message != "" && !hasOnly(f.output, message):
		return "it is retried only for the message " + message
	case loggedPanic.MatchString(f.output): // which the test may have planted
		return "it is not retried, because its output has " + loggedPanic.FindString(f.output)
	}
	return ""
}

// hasOnly reports whether a test has printed the message, and no other.
func hasOnly(output, message string) bool {
	lines := messageLine.FindAllString(output, -1)
	for _, line := range lines {
		if !strings.Contains(line, message) {
			return false
		}
	}
	return len(lines) > 0
}
