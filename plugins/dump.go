package plugins

import (
	"regexp"
	"strings"
	"time"
)

const (
	// dumpBytesMax is how much of a dump (a plugin's crash report) is kept, from its beginning.
	dumpBytesMax = 1 << 20
	// dumpQuiet: if the process continues after a dump, the dump is complete once the
	// output has paused this long.
	dumpQuiet = time.Second
	// dumpTimeMax ends a dump whose process goes on writing. Otherwise none of its further output would be logged.
	dumpTimeMax = 5 * time.Second
)

// dumpBegins lists how a crash report begins: the panics and signals of Go programs, and the
// reports of Python and Rust. A report does not prove that the process ends: some programs
// print one and continue.
var dumpBegins = []string{
	"panic: ", "fatal error: ", "runtime: goroutine stack exceeds", "unexpected fault address", "SIG",
	"Traceback (most recent call last)", "thread '",
}

func beginsDump(line string) bool {
	for _, b := range dumpBegins {
		if strings.HasPrefix(line, b) {
			return b != "SIG" || strings.Contains(line, ": ") // as in "SIGQUIT: quit"
		}
	}
	return false
}

// summary describes a dump in one line: the error, and for a Go program also the
// place.
func summary(dump string) string {
	lines := strings.Split(strings.TrimSpace(dump), "\n")
	if strings.HasPrefix(lines[0], "Traceback") {
		return clip(lines[len(lines)-1], tailBytes)
	}
	what := clip(lines[0], tailBytes)
	stack := false
	for i, line := range lines[:len(lines)-1] {
		stack = stack || strings.HasPrefix(line, "goroutine ")
		function, _, called := cutLast(line, "(")
		place, isPlace := strings.CutPrefix(lines[i+1], "\t")
		if !stack || !called || !isPlace || function == "panic" || strings.HasPrefix(function, "runtime.") {
			continue
		}
		place, _, _ = strings.Cut(place, " +0x")
		return what + ", in " + clip(function, tailBytes) + " at " + clip(place, tailBytes)
	}
	return what
}

func cutLast(s, sep string) (before, after string, found bool) {
	if i := strings.LastIndex(s, sep); i >= 0 {
		return s[:i], s[i+len(sep):], true
	}
	return s, "", false
}

var (
	// libraryFrame matches a frame of the package for Python, with its lines of code, or one of the package for
	// TypeScript or of Node.
	libraryFrame = regexp.MustCompile(`(?m)^  File "[^"]*/diarchy/plugin/.*\n(    .*\n)*|^    at (.*[ (/])?(node:|diarchy/(dist|src)/).*\n`)
	// stagedPrefix matches the directory of a program's checked copy, and in Python also the name of its archive.
	stagedPrefix = regexp.MustCompile(`(")/[^"\n]*` + copyDir + `[^/"\n]+/|(?:file://)?/[^"(\n]*` + copyDir)
)

const copyDir = `/(?:` + givenPrefix + `)?[0-9a-f]{64}/`

// authorsPart shortens a crash report for the plugin's author. It keeps the library's frames if there are no others.
func authorsPart(dump string) string {
	if short := libraryFrame.ReplaceAllString(dump+"\n", ""); strings.Contains(short, `  File "`) || strings.Contains(short, "    at ") {
		dump = short
	}
	return stagedPrefix.ReplaceAllString(dump, "$1")
}
