package health

import (
	"cmp"
	"regexp"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/donor"
)

const (
	statesDiffer = "states-differ"
	fileDamaged  = "file-damaged"
)

// missesWarnMin is how many checks of the states in a row must have failed. Their pauses add up to about four minutes.
const missesWarnMin = 7

const renewAdvice = "; '%s' recreates the file from the replica's snapshot and log"

// staleIndex matches SQLite's findings for an index that does not fit its table.
var staleIndex = regexp.MustCompile(`missing from index|wrong # of entries in index|stores an imprecise floating-point value`)

// PutsStateInDoubt reports whether a problem means that a replica which serves may have a wrong state.
func PutsStateInDoubt(p service.Problem) bool { return p.Name == statesDiffer || p.Name == fileDamaged }

// damageOf returns what a replica says of damage in its machine's file, or "".
func damageOf(r *service.ReplicaStatus) string {
	return cmp.Or(r.States.Result.Finding, r.States.Damage)
}

// checkStates describes the verdict on the replicas' whole states and files.
func (e *examination) checkStates(leader *Report) {
	d := leader.Status.Digests
	if d == nil {
		return
	}
	var differing, damaged []*service.ReplicaStatus
	for _, m := range e.Membership.Members {
		r, found := Of(e.GroupStatus, m.ID), d.States.Standing(m.ID)
		switch s := d.Standing(m.ID); {
		case s != nil && s.Cause != "":
			e.addQuarantine(r, s, &leader.Status)
		case d.Quarantined(m.ID), donor.DiesOfDamage(&r.Machine): // these have a problem already
		case found.Damaged || damageOf(r) != "":
			damaged = append(damaged, r)
		case found.Differs:
			differing = append(differing, r)
		case found.IsNewlyMended(leader.Status.Clock):
			e.add(service.Note, "mended", r.Name, "replica %s was rebuilt at %s, because its state differed or its file was corrupt: "+
				"test its disk and memory. Its former files, if it had any, are in its directory as replaced-*",
				r.Name, found.MendedAt.UTC().Format(time.RFC3339))
		}
	}
	e.addDamage(damaged, &leader.Status)
	if len(differing) > 0 {
		e.add(service.Critical, statesDiffer, "", "the whole state of %s differs from other replicas', and no majority with the same "+
			"build and without a finding decides: %s; see 'diarchy group rebuild'%s",
			namesOf(differing), e.impactOfDispute(d), service.DriftHint).Command = "diarchy group rebuild --help"
	}
	if d.States.Misses >= missesWarnMin && leader.Status.States.Checkable {
		p := e.add(service.Warning, "states-unchecked", "", "the last %d checks of the replicas' states were not completed", d.States.Misses)
		for i := range e.Replicas {
			if r := &e.Replicas[i]; r.States.Result.Err != "" {
				p.Text += "; on " + r.Name + ": " + r.States.Result.Err
			}
		}
		advise(p, "; '%s' tries again now", e.command("check"))
	}
}

// soundVoters counts the voters, and those that are neither quarantined nor known to be damaged.
func (e *examination) soundVoters(d *service.DigestReport) (sound, all int) {
	for _, m := range e.Membership.Members {
		if m.Suffrage != engine.Voter {
			continue
		}
		if all++; !d.Quarantined(m.ID) && !d.States.Standing(m.ID).Damaged {
			sound++
		}
	}
	return sound, all
}

func (e *examination) addQuarantine(r *service.ReplicaStatus, s *service.Standing, leader *service.ReplicaStatus) {
	p := e.add(service.Critical, "quarantined", r.Name, "replica %s is quarantined: %s", r.Name, s)
	p.Command = e.command("rebuild", r.Name)
	if found := damageOf(r); found != "" {
		p.Text += ". The state machine says: " + found
	}
	verdict := &leader.Digests.States
	switch sound, voters := e.soundVoters(leader.Digests); {
	case verdict.Standing(r.Node).IsNewlyMended(leader.Clock):
		p.Text += ". It was rebuilt less than a day ago, so that is not repeated automatically yet: test its disk and memory"
	case 2*sound <= voters:
		p.Text += ". It is not rebuilt automatically, because too few voters are left to agree on a state"
	case !donor.VouchesFor(&leader.Machine, &r.Machine) || r.Machine.Replay != nil:
		p.Text += ". It is not rebuilt automatically, because of another build of the state machine"
	case verdict.Standing(leader.Node).Vouched:
		p.Text += ". The leader rebuilds it automatically"
	default:
		p.Text += ". It is rebuilt automatically once a majority of the voters has agreed on a state"
	}
}

// addDamage describes the replicas that serve on with a damaged file.
func (e *examination) addDamage(damaged []*service.ReplicaStatus, leader *service.ReplicaStatus) {
	const unknown = "its last check has failed"
	if len(damaged) > 1 && len(damaged) == len(e.Membership.Members) && failAlike(damaged) {
		found, remedy := cmp.Or(damageOf(damaged[0]), unknown), "fix the rows with a command or a migration"
		if staleIndex.MatchString(found) {
			remedy = "a newer SQLite may compute the index in another way: deploy a migration with REINDEX and the index's name"
		}
		e.add(service.Warning, "data-inconsistent", "", "the state machine's file fails its check on every replica, so the cause is the data, "+
			"not a disk: %s; %s, and run '%s'", found, remedy, e.command("check"))
		return
	}
	sound, _ := e.soundVoters(leader.Digests)
	for _, r := range damaged {
		p := e.add(service.Warning, fileDamaged, r.Name,
			"the state machine's file on replica %s is corrupt: %s", r.Name, cmp.Or(damageOf(r), unknown))
		if len(e.Membership.Members) == 1 || sound == 0 && r.Node == leader.Node { // no other can pass
			advise(p, renewAdvice, e.command("rebuild", r.Name))
		} else {
			mention(p, "; it serves until another replica has passed the same check, which '%s' makes now", e.command("check"))
		}
	}
}

// failAlike reports whether the same build has found the same everywhere. Disks that fail do not.
func failAlike(damaged []*service.ReplicaStatus) bool {
	return !slices.ContainsFunc(damaged, func(a *service.ReplicaStatus) bool {
		return slices.ContainsFunc(damaged, func(b *service.ReplicaStatus) bool {
			x, y := a.States.Result.Finding, b.States.Result.Finding
			return x != y && x != "" && y != "" && !donor.BuildsDiffer(&a.Machine, &b.Machine)
		})
	})
}

func namesOf(replicas []*service.ReplicaStatus) string {
	var names []string
	for _, r := range replicas {
		names = append(names, r.Name)
	}
	return series(names, "and")
}
