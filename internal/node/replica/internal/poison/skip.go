package poison

import (
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// This file has the rules by which a group with service.Skip skips a command without an operator.

// Obstacle returns why no group skips a command for this crash of a batch, or "" if one may.
func Obstacle(c *fsm.Crash, hasTimers bool) string {
	switch {
	case c.Source == fsm.InTimer:
		return "a timer has thrown"
	case c.Source == fsm.InNotice:
		return "the handler of a notice has thrown"
	case c.Source != fsm.InCommand && (c.Source != fsm.InBatch || hasTimers):
		return "the machine does not say whether a command or a timer has thrown"
	}
	switch c.Cause {
	case fsm.ByException:
		return ""
	case fsm.ByMemory:
		return "the machine is out of memory"
	case fsm.ByDisk:
		return "the disk or the operating system has failed"
	case fsm.ByImport:
		return "an import has failed"
	}
	return "the machine does not say that the exception is an ordinary one"
}

// exceptionBytesMax keeps a Decision within service.ControlBytesMax, and a status small.
const exceptionBytesMax = 512

// Exception returns what a Decision keeps of a crash's text.
func Exception(c *fsm.Crash) string {
	if len(c.Text) <= exceptionBytesMax {
		return service.ValidText(c.Text)
	}
	return strings.ToValidUTF8(c.Text[:exceptionBytesMax], "") + "…"
}

// SkippedText is the Receipt.Err of a command that the group has skipped by itself. The exception is "" if it
// is no longer known.
func SkippedText(exception string) string {
	return strings.TrimSuffix(fsm.SkippedPrefix+" it crashed the machine, and had no effect: "+exception, ": ")
}

// Patience is how long a follower waits for its leader's decision. The leader may be that much slower. If
// it has not crashed itself, it never decides.
const Patience = 30 * time.Second

// A Wait is what a replica knows while its machine waits before a command that has thrown.
type Wait struct {
	// Decides: this replica leads, and may skip the command (see Decider).
	Decides bool
	// TermOver: the term of the leader that could skip the command has ended. A decision can then come only if it is in the log already.
	TermOver bool
	// Waited counts from when the machine was back at the command, or from the end of the term if that is later.
	Waited time.Duration
	// Election is how long a new leader may take to commit what is in its log.
	Election time.Duration
}

// InVain reports whether the replica should stop waiting, and treat the crash like any other. The replica that
// decides never does: its decision may be committed at any time, so it must tell nobody of the command's effect.
func (w Wait) InVain() bool {
	if w.TermOver {
		return w.Waited >= w.Election
	}
	return !w.Decides && w.Waited >= Patience
}

// A Restart is what a skip has cost a replica.
type Restart struct {
	// Load is the time for the machine's start and its snapshot, and Replay that for the commands after it.
	Load, Replay time.Duration
	// Decisions is the number of decisions that the newest snapshot does not cover.
	Decisions int
	Durable   bool
}

// NeedsSnapshot reports whether a snapshot should follow the skip. It costs about as much as loading one, and
// spares the next skip the replay. A durable machine replays nothing, but its record has room for only some decisions.
func (r Restart) NeedsSnapshot() bool {
	return !r.Durable && r.Replay > r.Load || r.Decisions >= decisionsKept/2
}
