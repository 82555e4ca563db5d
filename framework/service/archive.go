package service

import (
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A LogPoint is a place in a group's log, with the number of the last command and the group's time there.
type LogPoint struct {
	Position engine.Position
	Number   uint64
	Time     int64 // in Unix nanoseconds
}

func (p LogPoint) String() string {
	if p.Time == 0 {
		return fmt.Sprint("command ", p.Number)
	}
	return fmt.Sprintf("command %d (%s)", p.Number, time.Unix(0, p.Time).UTC().Format(time.RFC3339))
}

// Archived is how far a leader knows the continuous backup to reach.
type Archived struct {
	Incarnation uint32 `json:"incarnation"`
	// End is the last position in the store. No entry lies between it and Through.
	End     engine.Position `json:"end"`
	Through engine.Position `json:"through"`
}

// ArchiveLag says for how long the continuous backup has lacked entries of a replica.
type ArchiveLag struct {
	For time.Duration `json:"for"`
	// Cause is the last failure in that time, if the replica has had one.
	Cause string `json:"cause,omitempty"`
}

// Until says how far a log is played. The zero value plays all of it.
type Until struct {
	// Number, if set, is the last command.
	Number *uint64
	// Time, unless it is 0, is the last time, in Unix nanoseconds.
	Time int64
}

const untilLatest = "latest"

// untilLayouts have the zone as logs and databases print it. A space may stand for the T.
var untilLayouts = []string{time.RFC3339, "2006-01-02T15:04:05Z0700", "2006-01-02T15:04:05Z07"}

// ParseUntil reads the number of a command, a time with its zone, or "latest".
func ParseUntil(s string) (Until, error) {
	if number, err := strconv.ParseUint(s, 10, 64); err == nil {
		return Until{Number: &number}, nil
	}
	for _, layout := range untilLayouts {
		if t, err := time.Parse(layout, strings.Replace(s, " ", "T", 1)); err == nil && t.Unix() > 0 && t.Year() < 2262 { // what fits into nanoseconds
			return Until{Time: t.UnixNano()}, nil
		}
	}
	if s == untilLatest {
		return Until{}, nil
	}
	return Until{}, engine.ErrInvalid.Because("%.80q: expected the number of a command, or a time with its zone, such as 2026-01-31T12:00:00Z, or %s", s, untilLatest)
}

// String returns what ParseUntil reads.
func (u Until) String() string {
	switch {
	case u.Number != nil:
		return strconv.FormatUint(*u.Number, 10)
	case u.Time != 0:
		return time.Unix(0, u.Time).UTC().Format(time.RFC3339Nano)
	}
	return untilLatest
}

// Player is for services that can play an export. *Node implements it.
type Player interface {
	// Play runs an export on machines of this node, and writes a backup of the state at which it stops. That has a
	// PlayReport. No group changes, and the named one need not exist: it only says whose deployed programs may run.
	// All errors mean "did not happen".
	Play(ctx context.Context, group string, export io.Reader, until Until, backup io.Writer) error
}

// A PlayReport describes a state that an export was played to.
type PlayReport struct {
	// Machine is the one that has the state, as in GroupSpec.
	Machine string `json:"machine"`
	// Time is the group's, in Unix nanoseconds.
	Time int64 `json:"time"`
	// Agreed is the last command after which the digests were the group's, and Differs the first after which they
	// were not. Both are 0 if there is none.
	Agreed  uint64 `json:"agreed,omitempty"`
	Differs uint64 `json:"differs,omitempty"`
}
