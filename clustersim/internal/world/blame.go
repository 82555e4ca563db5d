package world

import (
	"regexp"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/clustersim/internal/ledger"
)

// The checks of what a node says about itself.
const (
	CalledDamaged = "no intact disk is called damaged"
	StopsForCause = "no replica stops without a cause"
	CalledACopy   = "no crash looks like a copy"
)

var (
	// damage matches the ways to say that the node's own disk has lost something.
	damage = regexp.MustCompile(`(record|snapshot|log|log store|\.json) is damaged|damaged (on this disk|entr|file is)|are damaged|an entry cannot be read|` +
		`damaged: |(/\S+ is gone)|is missing from|disk was (wiped|rolled back)|or was wiped|as wiped|is an old copy|end of the log is unknown|copy of this replica's disk`)
	// copied matches the ways to say that the node's own data directory is a copy.
	copied = regexp.MustCompile(`its replicas stay closed|this data directory is a copy|each seen a state of the other`)
	// quotation matches a line that may pass on what another node has said.
	quotation = regexp.MustCompile(` (member|peer|replica)=|fetch from |the new replica \S+ has stopped`)
	// contradiction matches a replica that has a committed entry that its leader lacks.
	contradiction = regexp.MustCompile(`contradicts this replica|lacks a committed entry|A disk that was rolled back`)
	// engineOfLog matches where a recovery's report names the engine of the group, or of one of its eras.
	engineOfLog = regexp.MustCompile(`(?:, engine |in era \d+ \()([^,)]+)`)
	// misbehaviour matches a verdict on a machine. The simulated machines are deterministic and never die.
	misbehaviour = regexp.MustCompile(`replica quarantined|past has changed|machines differ|is halted before`)
)

// Judge checks what a node says about itself: in its log, its status, or the error with which it exits.
func (c *Computer) Judge(text string) {
	switch w := c.w; {
	case verdictOnState.MatchString(text):
		w.judgeVerdict(c, text)
	case strings.Contains(text, ledger.RotFinding):
	case strings.Contains(text, "replica quarantined") && w.isRebuilt(groupOf(text)):
	case strings.Contains(text, "replica quarantined") && groupOf(text) == HeirloomGroup: // the states differ, before the operator has compared them
		w.Fail(TakeoverLosesNothing, "%s says: %s", c.Name, text)
	case strings.Contains(text, "is halted before") && groupOf(text) == BrittleGroup: // the operator judges that
	case strings.Contains(text, "machines differ") && w.Ledger.HasGarbledSeveral(groupOf(text)):
	case strings.Contains(text, "past has changed") && w.isRebuilt(groupOf(text)):
	case strings.Contains(text, "/replica is gone") && (w.Ledger.Expected(groupOf(text), ledger.Destroy) || c.WasShort.Load()):
		// It was destroyed, or has moved and was deleted. A full disk had no room for the catalogue that says so.
		// The next one from another node ends this.
	case misbehaviour.MatchString(text), contradiction.MatchString(text) && !slices.ContainsFunc(w.Computers, harmed):
		w.Fail(StopsForCause, "%s says: %s", c.Name, text)
	case !harmed(c) && copied.MatchString(text):
		w.Fail(CalledACopy, "%s says: %s", c.Name, text)
	case quotation.MatchString(text) && slices.ContainsFunc(w.Computers, harmed):
	case !harmed(c) && damage.MatchString(text):
		w.Fail(CalledDamaged, "%s says: %s", c.Name, text)
	}
}

// JudgeRecovery checks a report of 'group recover', and returns whether it names damage.
func (c *Computer) JudgeRecovery(group, report string) (found bool) {
	onRaft := false
	for line := range strings.Lines(report) {
		if m := engineOfLog.FindStringSubmatch(line); m != nil {
			onRaft = m[1] == "raft"
		}
		said, ok := strings.CutPrefix(line, "damage ")
		found = found || ok
		gap := strings.Contains(said, "or missing") && !onRaft // on vsr, a replica that catches up has one
		if ok && !harmed(c) && !gap {
			c.w.Fail(CalledDamaged, "'group recover %s' says of the disk of %s: %s", group, c.Name, strings.TrimSpace(said))
		}
	}
	return found
}

// Rebuild announces the rebuild of a replica, which begins with a quarantine.
func (w *World) Rebuild(group string) { w.rebuilt.Store(group, true) }

var groupOfLine = regexp.MustCompile(` group=(\S+)`)

func groupOf(line string) string {
	if m := groupOfLine.FindStringSubmatch(line); m != nil {
		return m[1]
	}
	return ""
}

func (w *World) isRebuilt(group string) bool {
	_, rebuilt := w.rebuilt.Load(group)
	return rebuilt
}

func harmed(c *Computer) bool { return !c.Disk.Intact() }
