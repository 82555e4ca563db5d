package dev

import (
	"errors"
	"fmt"
	"os"
	"regexp"
)

// panicLine matches a panic of the node itself, whether it ends the process or one request. What a
// plugin prints is never at the beginning of a line.
var panicLine = regexp.MustCompile(`(?m)^(panic|fatal error): .*|ended in a panic.*`)

// PanicIn returns an error if a node's log shows a panic. A cluster survives that, and the node
// may have been started again, so nothing else need show it.
func PanicIn(log string) error {
	text, _ := os.ReadFile(log) // a node that was never started has none
	if line := panicLine.Find(text); line != nil {
		return fmt.Errorf("%s: %s", log, line)
	}
	return nil
}

// Panics is [PanicIn] for all nodes.
func (cl *Cluster) Panics() (err error) {
	for _, n := range cl.Nodes {
		err = errors.Join(err, PanicIn(n.Log))
	}
	return err
}
