package hunt

import (
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/internal/base/text/mark"
)

// Why a check is not one of safety.
const (
	slow   = "slow to come back"
	advice = "wrong advice"
	// defect has no excuse in an exact run, since no unlucky order of events explains it.
	defect = "a leak, a hang or a short history"
)

// excuses has the checks that are not about safety. All others are, also new and renamed ones.
// A check may stand here only if no client can lose a write or get a wrong answer when it fails.
var excuses = map[string]string{
	"it comes back":                                                   slow,
	"the cluster forms":                                               slow,
	"a backlog drains":                                                slow,
	"every operation ends":                                            slow,
	"a replica finds the node that can run it":                        slow,
	"a vote returns with its node":                                    slow,
	"a node that is gone is replaced":                                 slow,
	"a dead node is forgotten":                                        slow,
	"a group serves while its snapshots fail":                         slow,
	"a snapshot that fails is tried seldom":                           slow,
	"an upgrade ends failing snapshots":                               slow,
	"no client waits for a long capture":                              slow,
	"a leader with a narrow link gives way":                           slow,
	"a node that keeps failing is offered no leadership":              slow,
	"groups on throttled disks replace their leader":                  slow,
	"a healthy majority commits":                                      slow,
	"a restart repeats little work":                                   slow,
	"early snapshots leave the history":                               defect,
	"a healthy group can switch":                                      slow,
	"a replica catches up over a link that is faster than the writes": slow,
	"a follower stops at the reserve of its disk":                     slow,
	"a replica comes back when the state fits its disk":               slow,
	"a group goes on after a command has thrown":                      slow,
	"of two twins, the copy ends":                                     slow,
	"a moved replica leaves a disk that is short":                     slow,

	`"ready" serves`:     advice,
	`"can stop" is true`: advice,
	`"can stop" knows of a replica that is behind`:   advice,
	`"no problem" is true`:                           advice,
	`"no problem" knows of a replica that is behind`: advice,
	"status names a node that gossip misses":         advice,
	`"no problem" outlives the loss of a zone`:       advice,
	"a restart waits for lost votes":                 advice,
	"what the machine says of its snapshot is told":  advice,
	"no intact disk is called damaged":               advice,

	`"can terminate" is true`:                           advice,
	`"can terminate" knows of a replica that is behind`: advice,

	"goroutines are bounded":  defect,
	"connections are bounded": defect,
	"files are bounded":       defect,
	checkProgress:             defect,
}

func (o outcome) isExcused() bool { return excuses[o.check] != "" }

// unsafeMark returns mark.Unsafe if the run has failed a check of safety, and else "".
func (o outcome) unsafeMark() string {
	if o.check == "" || o.isExcused() {
		return ""
	}
	return mark.Unsafe
}

// deservesSecondRun reports whether a failure may be bad luck with the schedule. Only a run that
// cannot be replayed, and so perhaps not explained, gets that benefit for a defect.
func (o outcome) deservesSecondRun() bool {
	return o.isExcused() && (excuses[o.check] != defect || o.digest == "")
}

// triesAgain reports whether a run's seed gets a second run, with another schedule, which decides
// whether its failure counts. Whoever repeats a plan on purpose is looking for the failure, so it counts at once.
func (h *hunt) triesAgain(o outcome) bool {
	return o.deservesSecondRun() && !h.knownFail && h.file == "" && h.repeat == 1
}

// excuse shows a failure that has not come again. It is not shortened, but its file replays it.
func (h *hunt) excuse(o outcome) {
	path, summary := h.write(fmt.Sprintf("seed-%d-excused", o.plan.Seed), o, "All steps of the plan:")
	h.change(func() { h.excused = append(h.excused, o.plan.Seed) })
	h.t.Logf(mark.Excused+"seed %d has failed the check %q, and passed a second run\n%s\nAll of it is in %s", o.plan.Seed, o.check, summary, path)
}

// countExcused fails a hunt through fixed seeds if two of them were excused. A hunt with a time makes
// so many runs that it would always fail.
func (h *hunt) countExcused() {
	if slices.Sort(h.excused); h.time == 0 && len(h.excused) > 1 {
		h.t.Errorf(mark.Repeated+"the seeds %v have failed, and only one is excused", h.excused)
	}
}
