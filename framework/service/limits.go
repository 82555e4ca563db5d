package service

import (
	"cmp"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// KeysMax is Keys, or its default.
func (l Limits) KeysMax() int { return cmp.Or(l.Keys, 1_000_000) }

// KeyRetention is KeySeconds, or its default.
func (l Limits) KeyRetention() time.Duration {
	return cmp.Or(time.Duration(l.KeySeconds)*time.Second, time.Hour)
}

// BacklogMax is BacklogBytes, or its default.
func (l Limits) BacklogMax() int { return cmp.Or(l.BacklogBytes, 64<<20) }

// With returns the limits after as much of a change as is allowed.
func (l Limits) With(change Limits) Limits {
	l.ResultBytes = max(l.ResultBytes, change.ResultBytes)
	l.Sessions = max(l.Sessions, change.Sessions)
	l.SessionResultBytes = max(l.SessionResultBytes, change.SessionResultBytes)
	l.Keys, l.KeySeconds = cmp.Or(change.Keys, l.Keys), cmp.Or(change.KeySeconds, l.KeySeconds)
	l.BacklogBytes = cmp.Or(change.BacklogBytes, l.BacklogBytes)
	return l
}

// WithAllDefaults fills the limits of keys and the backlog, which WithDefaults leaves zero because old logs must replay without them.
func (l Limits) WithAllDefaults() Limits {
	l.Keys, l.KeySeconds = l.KeysMax(), int(l.KeyRetention()/time.Second)
	l.BacklogBytes = l.BacklogMax()
	return l
}

// CheckChange returns ErrInvalid unless a running group can get all limits that are not zero in "change". Those of
// results and sessions can rise, and those of keys and the backlog can also fall. The catalogue's replicas compare its errors.
func (l Limits) CheckChange(group string, change Limits) error {
	after, wanted := l.With(change), change.ranges()
	for i, x := range after.ranges() {
		switch v := wanted[i].v; {
		case v == 0 || v == x.v:
		case x.isFixed:
			return engine.ErrInvalid.Because("group %q: limits.%s is %d, and cannot change: restore a backup into a new group; nothing was changed", group, x.name, x.v)
		default:
			return engine.ErrInvalid.Because("group %q: limits.%s is %d, and can only be raised; nothing was changed", group, x.name, x.v)
		}
	}
	return after.validate(group)
}

// limitRange is a limit with its highest value. The lowest is 1.
type limitRange struct {
	name    string
	v, max  int
	isFixed bool
}

func (l Limits) ranges() []limitRange {
	return []limitRange{
		{"command_bytes", l.CommandBytes, CommandBytesMax, true}, // engines size their buffers by it
		{"result_bytes", l.ResultBytes, CommandBytesMax, false},
		{"sessions", l.Sessions, 10_000_000, false},
		{"session_window", l.SessionWindow, 65_536, true},
		{"session_result_bytes", l.SessionResultBytes, CommandBytesMax, false},
		{"compare_seconds", l.CompareSeconds, 86_400, true},
		{"keys", l.Keys, KeysLimitMax, false},
		{"key_seconds", l.KeySeconds, 366 * 86_400, false},
		{"backlog_bytes", l.BacklogBytes, BacklogLimitMax, false},
	}
}

func (l Limits) validate(group string) error {
	for _, x := range l.WithAllDefaults().ranges() {
		if x.v < 1 || x.v > x.max {
			return engine.ErrInvalid.Because("group %q: limits.%s = %d, expected 1 to %d", group, x.name, x.v, x.max)
		}
	}
	return nil
}

// OriginalLimits are those that the group was created with. A replica that replays the whole log begins with them.
func (g *GroupInfo) OriginalLimits() Limits { return cmp.Or(g.FirstLimits, g.Limits) }
