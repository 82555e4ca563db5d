package digests

import (
	"cmp"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/donor"
)

// This file has the leader's decisions on the checks of states: when one begins, when it ends, and who is rebuilt.

// The pace. A check is paid for by a pause that is costFactor times as long. A group may owe up to "credit", so that a small
// state can be checked several times in a row, as in a rolling restart.
const (
	costFactor = 50
	credit     = time.Minute
	busyEvery  = time.Minute    // between the checks of a group that gets commands
	restMax    = 24 * time.Hour // and of one that gets none
	// gapMin lies between any two checks. It doubles with each miss in a row, up to gapMax.
	gapMin = 2 * time.Second
	gapMax = 10 * time.Minute
)

// newBuildAdvance is how many unpaid checks do not hold up that of a new build. A rollout destroys the other states meanwhile.
const newBuildAdvance = 4

// startWithin is how long a check is put off for a machine that is starting.
const startWithin = time.Minute

// freshFor is how long after a verdict the majority's state is taken to be what it was then.
const freshFor = 10 * time.Minute

// endCheck closes the open check, and charges its cost.
func endCheck(v *service.StateVerdict, now time.Time, cost time.Duration) {
	owed := v.PaidAt.Sub(now)
	if owed < 0 || v.EndedAt.After(now.Add(credit)) {
		owed = 0
	}
	v.Open, v.EndedAt, v.PaidAt = service.StateCheck{}, now, now.Add(min(min(owed, restMax)+costFactor*cost, restMax))
}

// A Panel is what a leader knows of its group.
type Panel struct {
	Report *service.DigestReport
	// Members has the leader first. The status of a member that cannot be reached has only Node and Suffrage.
	Members []service.ReplicaStatus
	Now     time.Time
}

func votes(r *service.ReplicaStatus) bool { return r.Suffrage == engine.Voter.String() }

// takesPart reports whether a member's result is worth waiting for.
func (p *Panel) takesPart(r *service.ReplicaStatus) bool {
	return r.States.Checkable && !p.Report.Quarantined(r.Node)
}

func (p *Panel) anyMember(matches func(*service.ReplicaStatus) bool) bool {
	for i := range p.Members {
		if matches(&p.Members[i]) {
			return true
		}
	}
	return false
}

// sinceLastCheck takes a time that lies ahead for that of a wrong clock, and so for long ago.
func (p *Panel) sinceLastCheck() time.Duration {
	if since := p.Now.Sub(p.Report.States.EndedAt); since > -credit {
		return since
	}
	return restMax
}

// IsCheckDue reports whether the leader should open a check.
func (p *Panel) IsCheckDue() bool {
	v, own, since := &p.Report.States, &p.Members[0], p.sinceLastCheck()
	owed := v.PaidAt.Sub(p.Now)
	switch {
	case v.Open.At != 0 || !own.States.Checkable || own.Number == 0:
		return false
	case since >= restMax:
		return true
	case since < min(gapMin<<min(v.Misses, 16), gapMax):
		return false
	case v.IsDisputed() && (v.Outdated || p.anyMember(p.isUnchecked)): // the group may take no commands until this check
		return true
	case p.anyMember(p.bringsNewBuild):
		return owed <= credit+newBuildAdvance*costFactor*v.Cost
	case p.anyMember(p.isSuspect), p.anyMember(p.mayBeCleared):
		// Queries fail meanwhile, or an operator waits for a remedy to show. So this check may come before the last is paid for.
		return owed <= credit+costFactor*v.Cost
	case owed > credit:
		return false
	}
	return v.Outdated || p.anyMember(p.isUnchecked) || since >= freshFor && p.anyMember(p.awaitsRebuild) ||
		since >= busyEvery && own.Number != v.Last.Number
}

func (p *Panel) bringsNewBuild(r *service.ReplicaStatus) bool {
	return p.takesPart(r) && donor.BringsNewBuild(r, p.Members, &p.Report.States)
}

// isUnchecked reports whether a member's present machine has missed the last check.
func (p *Panel) isUnchecked(r *service.ReplicaStatus) bool {
	v := &p.Report.States
	return p.takesPart(r) && (r.States.Result.At == 0 || v.Standing(r.Node).Checked != v.Last.At)
}

// PutsOffCheck reports whether a check that has been due for the given time should wait for a machine that is starting. That
// machine needs it most, and would otherwise serve unchecked until this check is paid for.
func (p *Panel) PutsOffCheck(waited time.Duration) bool {
	isStarting := func(r *service.ReplicaStatus) bool {
		return r.Machine.State == "starting" || r.Machine.State == "replaying"
	}
	return waited < startWithin && p.anyMember(isStarting) && !p.anyMember(p.isSuspect)
}

// mayBeCleared reports whether the finding on a member that serves is from before a rebuild, or of an earlier machine.
func (p *Panel) mayBeCleared(r *service.ReplicaStatus) bool {
	v := &p.Report.States
	s := v.Standing(r.Node)
	return (s.Differs || s.Damaged) && p.takesPart(r) && (v.Outdated || r.States.Result.At == 0)
}

// isSuspect reports whether a member has met damage that no verdict knows of.
func (p *Panel) isSuspect(r *service.ReplicaStatus) bool {
	met := r.States.Damage != "" || donor.DiesOfDamage(&r.Machine)
	return met && !p.Report.States.Standing(r.Node).Damaged && !p.Report.Quarantined(r.Node)
}

// Results returns what the members have found in the open check, or nil if the leader should wait longer. It has waited for
// the given time.
func (p *Panel) Results(waited time.Duration) *Results {
	open := p.Report.States.Open.At
	r, patience := &Results{Check: open}, restMax
	for i := range p.Members {
		m := &p.Members[i]
		if votes(m) {
			r.voters++
		}
		if found := &m.States.Result; found.At == open {
			r.Cost = max(r.Cost, found.Took)
			if found.Err == "" && found.Finding == "" { // the others may have ended early
				patience = min(patience, time.Minute+10*found.Took)
			}
		}
		if i < comparedMax {
			r.members = append(r.members, p.resultOf(m))
		}
	}
	isAtWork := func(m *service.ReplicaStatus) bool {
		return p.takesPart(m) && m.States.Result.At != open && (m.Applied < open || m.States.Checking == open)
	}
	if waited < patience && p.anyMember(isAtWork) {
		return nil
	}
	return r
}

func (p *Panel) resultOf(r *service.ReplicaStatus) memberResult {
	m := memberResult{node: r.Node}
	set := func(f resultFlags, is bool) {
		if is {
			m.flags |= f
		}
	}
	var found service.StateResult
	if r.States.Result.At == p.Report.States.Open.At {
		found = r.States.Result
	}
	damaged := found.Finding != "" || donor.DiesOfDamage(&r.Machine)
	complete := damaged || found.At != 0 && found.Err == ""
	set(isVoter, votes(r))
	set(isComplete, complete)
	set(hasMissed, !complete && p.takesPart(r))
	set(hasPassed, found.Passed && !damaged)
	set(isDamaged, damaged)
	set(hasReplayed, r.Machine.Replay != nil)
	set(isCopy, r.States.CopiedAt > p.Report.States.Agreed.At || p.hasReplayedAnotherBuild(r))
	// A machine that could not be opened has no build, and counts as the leader's.
	first := slices.IndexFunc(p.Members, func(o service.ReplicaStatus) bool {
		return o.Machine.Build != nil && !donor.BuildsDiffer(&o.Machine, &r.Machine)
	})
	m.hash, m.build = found.Hash, byte(max(first, 0))
	return m
}

// awaitsRebuild reports whether a check has quarantined a member that may be rebuilt now. It must know of its fault, so that
// it keeps its file.
func (p *Panel) awaitsRebuild(r *service.ReplicaStatus) bool {
	if s := p.Report.Standing(r.Node); s == nil || s.Cause == "" || p.Report.States.Standing(r.Node).IsNewlyMended(p.Now) {
		return false
	}
	knows := r.Digests != nil && r.Digests.Quarantined(r.Node) || donor.DiesOfDamage(&r.Machine)
	return knows && r.Machine.Replay == nil && donor.VouchesFor(&p.Members[0].Machine, &r.Machine)
}

// NextToRebuild returns a member that should get the leader's state now, or "". A majority must have vouched for that state
// a short while ago.
func (p *Panel) NextToRebuild() engine.NodeID {
	v, own := &p.Report.States, &p.Members[0]
	unchanged := own.States.Result.At == v.Last.At && own.States.Damage == "" && !v.Outdated && p.sinceLastCheck() < freshFor
	if !v.Standing(own.Node).Vouched || !unchanged || p.Report.Quarantined(own.Node) {
		return ""
	}
	for i := range p.Members {
		if p.awaitsRebuild(&p.Members[i]) {
			return p.Members[i].Node
		}
	}
	return ""
}

// IsWorthRepeating reports whether the last check has found no fault, and has lacked a member that was only busy.
func (p *Panel) IsWorthRepeating() bool {
	v := &p.Report.States
	isFaulty := func(r *service.ReplicaStatus) bool { return v.Standing(r.Node).Differs || v.Standing(r.Node).Damaged }
	wasBusy := func(r *service.ReplicaStatus) bool { return r.States.Result.At == v.Last.At && r.States.Result.Busy }
	return p.anyMember(wasBusy) && !p.anyMember(isFaulty)
}

// WritingFor returns a member that would miss a check, because it has been writing one state for at least the given time.
// It returns nil if there is none.
func (p *Panel) WritingFor(d time.Duration) *service.ReplicaStatus {
	for i := range p.Members {
		if r := &p.Members[i]; p.takesPart(r) && r.Capture.For != "" && r.Capture.Lasted >= d {
			return r
		}
	}
	return nil
}

// LongestCapture returns the longest of the last captures that the members have measured, or 0 if there is none.
func (p *Panel) LongestCapture() (took time.Duration) {
	for i := range p.Members {
		took = max(took, p.Members[i].States.Capture)
	}
	return took
}

// Outcome says what the last check has found of a member.
func (p *Panel) Outcome(r *service.ReplicaStatus) (_ service.StateOutcome, detail string) {
	v := &p.Report.States
	switch s := v.Standing(r.Node); {
	case s.Damaged:
		return service.StateDamaged, cmp.Or(r.States.Result.Finding, r.Machine.Err)
	case s.Differs:
		return service.StateDiffers, ""
	case s.Checked == v.Last.At && s.Agrees:
		return service.StateAgrees, ""
	case s.Checked == v.Last.At && r.States.Result.Passed:
		return service.StateSound, ""
	case s.Checked == v.Last.At:
		return service.StateNotChecked, "no other replica has hashed its state"
	case !r.Reachable:
		return service.StateNotChecked, "it cannot be reached"
	case r.Machine.State != "running":
		return service.StateNotChecked, "its machine is " + r.Machine.State
	case !r.States.Checkable:
		return service.StateNotChecked, cmp.Or(r.States.NotCompared, "its node is short of disk or memory, or its machine cannot be compared")
	}
	return service.StateNotChecked, r.States.Result.Err
}
