package service

import (
	"cmp"
	"fmt"
	"strings"
)

// A Build is the code that runs a machine on one node.
type Build struct {
	// Version is what the machine calls its version.
	Version string `json:"version,omitempty"`
	// SHA256 is the checksum of a plugin's program, and "" for a machine inside the node's own. FilesSHA256
	// covers the other files in the plugin's configuration.
	SHA256      string `json:"sha256,omitempty"`
	FilesSHA256 string `json:"files_sha256,omitempty"`
	// Interpreter is such as "CPython 3.11.2", if the plugin reports it.
	Interpreter string `json:"interpreter,omitempty"`
}

// IsPlugin reports whether the machine has a program of its own, which an operator can put back.
func (b Build) IsPlugin() bool { return b.SHA256 != "" }

// A BuildChange has the build that ran a replica's log, and the one that runs it now. They may be equal.
type BuildChange struct {
	Was Build `json:"was"`
	Now Build `json:"now"`
}

// IsNewProgram reports whether a plugin's checksum has changed. An update of the system cannot cause that.
func (c BuildChange) IsNewProgram() bool {
	return c.Was.IsPlugin() && c.Now.IsPlugin() && (c.Was.SHA256 != c.Now.SHA256 || c.Was.FilesSHA256 != c.Now.FilesSHA256)
}

// String says what has changed, and is "" if nothing has.
func (c BuildChange) String() string {
	var parts []string
	compare := func(what, format, was, now string) {
		if was != now {
			parts = append(parts, fmt.Sprintf("%s from "+format+" to "+format, what, cmp.Or(was, "none"), cmp.Or(now, "none")))
		}
	}
	compare("the checksum", "%.12s", c.Was.SHA256, c.Now.SHA256)
	compare("the checksum of its files", "%.12s", c.Was.FilesSHA256, c.Now.FilesSHA256)
	compare("the version", "%s", c.Was.Version, c.Now.Version)
	compare("the interpreter", "%s", c.Was.Interpreter, c.Now.Interpreter)
	return strings.Join(parts, ", ")
}

// A Replay is what a replica has found when it executed its log again: other results than the log's digests
// stand for, or another build that it could not compare. Its numbers are those of commands.
type Replay struct {
	BuildChange
	// Agreed is the last command after which the replay had the log's digest, and Differs the first after
	// which it had another. Each is 0 if there was none.
	Agreed  uint64 `json:"agreed,omitempty"`
	Differs uint64 `json:"differs,omitempty"`
	// AnswersOnly is true if nothing has differed, but the machine has no digest of its state.
	AnswersOnly bool `json:"answers_only,omitempty"`
}

// MachineRewritten is the MachineStatus.State of a replica whose Replay rewrites the past.
const MachineRewritten = "rewritten"

// HasDiffered reports whether the replay had other results than the log. It is false for nil.
func (r *Replay) HasDiffered() bool { return r != nil && r.Differs != 0 }

// Rewrites reports whether another program has given other results. The replica then does not serve. It is
// false for nil.
func (r *Replay) Rewrites() bool { return r.HasDiffered() && r.IsNewProgram() }

// String says what was found, as a sentence about the replica.
func (r *Replay) String() string {
	change := r.BuildChange.String()
	switch {
	case r.Differs == 0 && r.Agreed == 0:
		return fmt.Sprintf("its machine has changed (%s), and the replay had no digest to compare its results with", change)
	case r.AnswersOnly:
		return fmt.Sprintf("its machine has changed (%s); it gives the same answers up to command %d, but its state may be another now: the machine has no digest to compare", change, r.Agreed)
	case r.Differs == 0:
		return fmt.Sprintf("its machine has changed (%s); it gives the same results up to command %d, and the log has no digest of the later ones", change, r.Agreed)
	case change == "":
		change = "no change of its checksum, version or interpreter is known"
	default:
		change = "what has changed: " + change
	}
	same := ""
	if r.Agreed != 0 {
		same = fmt.Sprintf(" (the same until %d)", r.Agreed)
	}
	return fmt.Sprintf("its machine has executed the log again, and has other results or another state at command %d than the group had then%s; %s", r.Differs, same, change)
}
