package service

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// OnCrash is what a group does with a command that crashes its machine.
type OnCrash string

const (
	// Halt stops the machines before the command, until an operator decides. It is the default.
	Halt OnCrash = "halt"
	// Skip lets the leader skip a command that throws an ordinary exception when it is first executed.
	// Every other crash halts the group.
	Skip OnCrash = "skip"
)

// Validate accepts Halt and Skip.
func (o OnCrash) Validate() error {
	if o != Halt && o != Skip {
		return engine.ErrInvalid.Because("on_crash = %.20q, expected %q or %q", o, Halt, Skip)
	}
	return nil
}

// Stored returns the value as the catalogue has it. There Halt is "", as in old data.
func (o OnCrash) Stored() OnCrash {
	if o == Halt {
		return ""
	}
	return o
}

// SkippedCommand is a command that its group has skipped by itself.
type SkippedCommand struct {
	Number uint64    `json:"number"`
	Time   time.Time `json:"time"`
	// Exception is the text that the command's sender has got.
	Exception string `json:"exception"`
	// Bytes is the command's length, and File the file with the node's copy of it.
	Bytes int64  `json:"bytes"`
	File  string `json:"file,omitempty"`
}
