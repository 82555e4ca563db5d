package fsm

import "strings"

// A Crash is an error of Apply that says what has thrown. The machine is lost, as after any error. But a group
// with on_crash = "skip" can go on without a command that has thrown an ordinary exception.
//
// A machine in Go need not return a Crash: its host makes one of a panic in Apply. See also [Tracked].
type Crash struct {
	Source CrashSource
	Cause  CrashCause
	// Command is the Entry.Index of the command that has thrown; 0 if that is not known.
	Command uint64
	// Text is for the command's sender. It has no stack, and no line of the program.
	Text string
	// Detail, if set, is for operators, and replaces Text as the error's message. Stack is only logged.
	Detail, Stack string
}

func (c *Crash) Error() string {
	if c.Detail != "" {
		return c.Detail
	}
	return c.Text
}

// SkippedPrefix begins the refusal of a command that its group has skipped by itself. Clients know
// the error by it, so it must not change between releases.
const SkippedPrefix = "the command was skipped:"

// IsSkipped reports whether a refusal says that the group has skipped the command by itself.
func IsSkipped(refusal string) bool { return strings.HasPrefix(refusal, SkippedPrefix) }

// CrashSource is the part of a batch that has thrown.
type CrashSource int32

const (
	// InBatch: the machine cannot tell. Without Capabilities.Ticks, it must have been a command.
	InBatch CrashSource = iota
	InCommand
	// InTimer includes a timer that fires just before a command.
	InTimer
	InNotice
)

// CrashCause is the kind of exception. The zero value is an unknown kind.
type CrashCause int32

const (
	// ByException is a mistake in the machine, which every replica would meet.
	ByException CrashCause = iota + 1
	ByMemory
	// ByDisk includes all other failures of the operating system.
	ByDisk
	ByImport
)

// Tracked is for machines that can tell where they are in a batch. [Typed] does. After a panic in any other
// machine, the host finds the command by executing the batch again, a command at a time. But it cannot
// tell a command from a timer, so it skips nothing if the machine has Capabilities.Ticks.
type Tracked interface {
	// Executing is called after Apply has panicked, on the same goroutine. For InCommand it also returns
	// the Entry.Index.
	Executing() (source CrashSource, command uint64)
}
