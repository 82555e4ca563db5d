// Package budget shares a node's memory and disk among its temporary state machines: those that try a backup or
// a new version, build smaller files, or play a log.
//
// It starts no state machine (package replica/internal/instance does), and does not limit temporary files (package
// replica/internal/staging does).
//
// Invariants:
//   - work that the log has decided is never refused or ended, except for a reload that would fill the disk;
//   - other work ends with a [Shortage] if a known size exceeds its share, or once the node has lost that share;
//   - a resource whose size is unknown limits nothing.
//
// Read policy.go first. budget.go applies it. replacement.go has the rule for a load into a replica's own state machine.
package budget

import (
	"errors"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/text/bytesize"
)

// A Purpose says why temporary state machines run, and so how much they may take.
type Purpose uint8

// The purposes. "Temporary state machines" in replica/DESIGN.md gives the reasons for their policies.
const (
	Examples       Purpose = iota // an empty state machine makes example commands
	BackupTest                    // a scheduled backup is loaded
	RestoreTrial                  // the state of a restore, a revert or a rebuild is loaded beside the replica's own
	SuspendedTrial                // the same, while the replica's own state machine is closed
	Shrink                        // a snapshot is loaded into new files
	UpgradeTrial                  // a new version is tried, also in a dry run
	Upgrade                       // a new version gets the state, before the log has the outcome
	Playback                      // a log is played to a point in time
	Takeover                      // a new version continues on the old one's files
	Decided                       // a new version gets the state, as the log says
	Reload                        // a replica's own durable state machine builds new files from its snapshot and log
	Purposes                      // the number of purposes
)

type policy struct {
	what         string // for messages
	memory, disk share
	// countsPlugins: a plugin's state counts in advance too. That can refuse work that would fit, because a limit such as
	// GOMEMLIMIT holds only for the node's own process.
	countsPlugins bool
	exclusive     bool // one at a time on a node
}

var policies = [Purposes]policy{
	Examples:       {what: "example commands", memory: toReserve, disk: toReserve},
	BackupTest:     {what: "a test load of the backup", memory: half, disk: half, countsPlugins: true},
	RestoreTrial:   {what: "a second copy of the state", memory: toReserve, disk: toReserve, countsPlugins: true},
	SuspendedTrial: {what: "the backup's state", memory: intoReserve, disk: toReserve},
	Shrink:         {what: "the new files beside the old ones", memory: toReserve, disk: intoReserve},
	UpgradeTrial:   {what: "a trial of the new version", memory: toReserve, disk: toReserve},
	Upgrade:        {what: "the new version beside the old one", memory: toReserve, disk: toReserve},
	Playback:       {what: "a point-in-time restore", memory: toReserve, disk: toReserve, exclusive: true},
	Takeover:       {memory: unlimited, disk: unlimited},
	Decided:        {memory: unlimited, disk: unlimited},
	Reload:         {what: "the reload of a state", memory: unlimited, disk: nearlyAll},
}

// A share is how much of a resource some work may take.
type share uint8

const (
	unlimited   share = iota
	half              // of what is free above the reserve
	toReserve         // all of that. Near the reserve or in it, up to a quarter of it: small work may be the way out of a shortage
	intoReserve       // all of that, and half of the reserve
	nearlyAll         // all but what the logs need meanwhile
)

// forLogs returns how much of a disk a reload leaves free. The group is down without it, so that is little.
func forLogs(disk service.Room) int64 { return min(disk.Reserve/8, 16<<20) }

// negligibleBytes is the least that the share toReserve allows.
const negligibleBytes = 1 << 20

// view returns a resource with the reserve that this share must respect. The part for snapshots is there for loads too,
// so only unattended work leaves it alone.
func (s share) view(r service.Room) service.Room {
	if s != half {
		r.Reserve, r.ForSnapshots = r.Reserve-r.ForSnapshots, 0
	}
	return r
}

// floor returns the lowest service.Room.Left that work may cause. It gets the resource when the work began, and now.
func (s share) floor(began, now service.Room) int64 {
	switch s {
	case half:
		return max(began.Left()/2, 0)
	case intoReserve:
		return -now.Reserve / 2
	case nearlyAll: // a state that has run on less must load on less
		return min(forLogs(now), began.Free/2) - now.Reserve
	}
	small := max(min(began.Reserve/4, began.Free/2), negligibleBytes)
	return min(began.Left()-small, 0)
}

// allows reports whether the work may go on, and take so many more bytes.
func (s share) allows(began, now service.Room, bytes int64) bool {
	return s == unlimited || now.Size == 0 || now.Left()-bytes >= s.floor(began, now)
}

// A Shortage is why work was refused or ended. It wraps engine.ErrNoRoom.
type Shortage struct {
	Room service.Room // at that moment
	err  *engine.Error
}

func (s *Shortage) Error() string { return s.err.Error() }
func (s *Shortage) Unwrap() error { return s.err }

// IsShortage reports whether an error has a Shortage.
func IsShortage(err error) bool {
	_, is := errors.AsType[*Shortage](err)
	return is
}

// LacksMemory reports whether an error has a Shortage of memory.
func LacksMemory(err error) bool {
	short, is := errors.AsType[*Shortage](err)
	return is && short.Room.Resource == service.Memory
}

// ExcludesOneCopy reports whether a state cannot fit into the memory even in the place of the present one. Nothing tells
// how much of it the present state has, so all of it counts as free. For the disk, see Replacement.
func (s *Shortage) ExcludesOneCopy(state State) bool {
	return s.Room.Resource == service.Memory && !state.OnDisk && !state.InPlugin && state.Bytes > s.Room.Size-s.Room.Reserve/2
}

// newShortage describes work that needs so many more bytes, or 0 if that is unknown.
func newShortage(node, what string, began, now service.Room, need int64) *Shortage {
	if need > 0 {
		what += ", which needs about " + bytesize.Format(need)
	} else if taken := began.Free - now.Free; taken > 0 {
		what += ", which was stopped after " + bytesize.Format(taken)
	}
	return &Shortage{now, engine.ErrNoRoom.Because(
		"node %s has too little %s for %s: %s of %s are free, and it needs %s in reserve; delete data, or increase %s",
		node, now.Resource, what, bytesize.Format(now.Free), bytesize.Format(now.Size), bytesize.Format(now.Reserve), now.Limit)}
}
