package service

import (
	"cmp"
	"fmt"
	"regexp"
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
	// Number and Time are the group's at End. Line names the line of the continuous backup. Old data has none
	// of these, and only an incarnation's first line.
	Number uint64 `json:"number,omitempty"`
	Time   int64  `json:"time,omitempty"`
	Line   string `json:"line,omitempty"`
}

// An ArchiveCheck is what a leader has found when it compared the continuous backup with its own past.
type ArchiveCheck struct {
	// Forked says that the store has another past of the group too, and that this one has not been chosen.
	Forked bool `json:"forked,omitempty"`
	// Fault says what else a restore would suffer from, although the store gets the newest entries.
	Fault string `json:"fault,omitempty"`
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

// timeForm is a time with its zone as logs, databases and RFC 3339 have it, in capitals. Of the names of zones, only
// those of UTC mean the same everywhere.
var timeForm = regexp.MustCompile(`^(?:(?:MON|TUE|WED|THU|FRI|SAT|SUN) )?` + // journalctl
	`(\d{4}-\d\d-\d\d)[T ](\d\d?:\d\d)(:\d\d(?:[.,]\d+)?)? ?` +
	`(?:Z|UTC|GMT|([+-]\d\d)(?::?(\d\d))?(?: [A-Z]{3,5}| [+-]\d+)?)` +
	`(?: M=[+-][\d.]+)?$`) // Go's monotonic clock

// parseTime returns Unix nanoseconds, and false if the text is no time or does not fit into them.
func parseTime(s string) (int64, bool) {
	m := timeForm.FindStringSubmatch(strings.ToUpper(s))
	if m == nil {
		return 0, false
	}
	day, minute, seconds, zone := m[1], m[2], cmp.Or(m[3], ":00"), cmp.Or(m[4], "+00")+":"+cmp.Or(m[5], "00")
	t, err := time.Parse(time.RFC3339, day+"T"+minute+seconds+zone)
	return t.UnixNano(), err == nil && t.Unix() > 0 && t.Year() < 2262
}

// ParseUntil reads the number of a command, a time with its zone, or "latest".
func ParseUntil(s string) (Until, error) {
	if number, err := strconv.ParseUint(s, 10, 64); err == nil {
		return Until{Number: &number}, nil
	}
	if t, ok := parseTime(s); ok {
		return Until{Time: t}, nil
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
	// StateCompared says that the digests cover the machine's state, and not only its answers.
	StateCompared bool `json:"state_compared,omitempty"`
	// Builds are those that the player has run, in their order. The pointer keeps reports comparable.
	Builds *[]MachineBuild `json:"builds,omitempty"`
}

// A MachineBuild is a machine, named as in GroupSpec, with the build that a node has for it.
type MachineBuild struct {
	Machine string `json:"machine"`
	Build
}
