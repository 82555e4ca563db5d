package world

import (
	"regexp"
	"strings"
)

// SoundIsTrusted is the check of the verdicts on whole states.
const SoundIsTrusted = "no check finds fault with a sound state"

// verdictOnState matches what a node logs when a check of the states has found a fault.
var verdictOnState = regexp.MustCompile(`quarantined by a check|states differ, and|has not passed its check`)

// ExpectRot announces that a group's replica on a node has a faulty state.
func (w *World) ExpectRot(group, node string) { w.rotten.Store(group, node) }

// judgeVerdict fails unless a verdict is about the replica that has rotted. Without a majority, it names the others too.
func (w *World) judgeVerdict(c *Computer, text string) {
	node, rotten := w.rotten.Load(groupOf(text))
	if !rotten || strings.Contains(text, "quarantined by") && !strings.Contains(text, " replica="+node.(string)+" ") {
		w.Fail(SoundIsTrusted, "%s says: %s", c.Name, text)
	}
}
