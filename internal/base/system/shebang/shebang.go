// Package shebang writes and reads the first lines of a program that an interpreter runs.
//
// After "#!" the kernel takes only a short path without spaces. For any other, the shell starts the
// program, and replaces itself by the interpreter in a second line.
package shebang

import (
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"unicode"
)

const (
	// lineBytesMax is the longest first line that every version of Linux reads whole.
	lineBytesMax = 127
	// headerBytesMax has room for the longest path.
	headerBytesMax = 8 << 10

	// JavaScript reads the second line as a string and a comment. Python looks only at the archive behind it.
	shellBegins, shellEnds = "#!/bin/sh\n':' //; exec '", ` "$0" "$@"` + "\n"
	escapedQuote           = `'\''`
)

// A Command is the interpreter of a program, and what it gets before the program's path.
type Command struct {
	Interpreter string
	// Args have no spaces, and nothing that the shell would expand.
	Args []string
	// ThroughShell is set by [Of] for a program that the shell starts.
	ThroughShell bool
}

// Header returns the lines with which a program for this command begins.
func (c Command) Header() (string, error) {
	if !path.IsAbs(c.Interpreter) || strings.ContainsFunc(c.Interpreter, func(r rune) bool { return r != ' ' && !unicode.IsGraphic(r) }) {
		return "", fmt.Errorf("the interpreter %q: expected an absolute path", c.Interpreter)
	}
	args := strings.Join(append([]string{""}, c.Args...), " ")
	if line := "#!" + c.Interpreter + args; len(line) <= lineBytesMax && !strings.ContainsFunc(c.Interpreter, unicode.IsSpace) {
		return line + "\n", nil
	}
	return shellBegins + strings.ReplaceAll(c.Interpreter, "'", escapedQuote) + "'" + args + shellEnds, nil
}

// Of returns the command that runs the program at a path. Its Interpreter is "" if the file names
// none, or cannot be read.
func Of(program string) Command {
	f, err := os.Open(program)
	if err != nil {
		return Command{}
	}
	defer f.Close()
	head, _ := io.ReadAll(io.LimitReader(f, headerBytesMax))
	return parse(string(head))
}

func parse(head string) Command {
	if rest, ok := strings.CutPrefix(head, shellBegins); ok {
		line, _, ends := strings.Cut(rest, shellEnds)
		if quote := strings.LastIndexByte(line, '\''); ends && quote >= 0 {
			return Command{strings.ReplaceAll(line[:quote], escapedQuote, "'"), strings.Fields(line[quote+1:]), true}
		}
	}
	line, _, _ := strings.Cut(head, "\n")
	line, isScript := strings.CutPrefix(line, "#!")
	if words := strings.Fields(line); isScript && len(words) > 0 {
		return Command{Interpreter: words[0], Args: words[1:]}
	}
	return Command{}
}
