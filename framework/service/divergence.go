package service

import (
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
)

// DigestPoint is a replica's digest after the command with this number.
type DigestPoint struct {
	Number uint64 `json:"number"`
	Digest uint64 `json:"digest"`
}

// Standing is the result of comparing one replica's digests with the other replicas' digests. It is
// part of the replicated state. Agreed, Differs, Disputed and Silent are command numbers.
type Standing struct {
	Node engine.NodeID `json:"node"`
	// Agreed is the last command after which the replica had the majority's digest.
	Agreed uint64 `json:"agreed"`
	// Differs is the first command after which the replica had another digest than the
	// majority. The replica is then quarantined. Differs is 0 if the replica is not
	// quarantined.
	Differs uint64 `json:"differs,omitempty"`
	// Cause is StateDiffers or StateDamaged if a check of the states has quarantined the replica.
	Cause StateOutcome `json:"cause,omitempty"`
	// Disputed is a command after which the digests differed, and none of them had a majority.
	// Digest is this replica's digest after that command.
	Disputed uint64 `json:"disputed,omitempty"`
	Digest   uint64 `json:"digest,omitempty"`
	// Silent is the command of the first comparison for which the replica's digest was
	// missing. It is 0 once a comparison has the digest.
	Silent uint64 `json:"silent,omitempty"`
}

// DigestReport has a replica's own digests, and the standings of all replicas.
type DigestReport struct {
	// Epoch is the log position at which all replicas restarted their digests. Digests of
	// different epochs cannot be compared. Blind is true if this replica has no digests to
	// report yet.
	Epoch engine.Position `json:"epoch"`
	Blind bool            `json:"blind,omitempty"`
	// Marked is the command number of the newest digest. Judged is the command number of
	// the newest digest that was compared. Points has the digests from Judged on.
	Marked uint64 `json:"marked"`
	Judged uint64 `json:"judged"`
	// Right is the majority's digest at Judged, or 0 if there was no majority.
	Right     uint64        `json:"right,omitempty"`
	Points    []DigestPoint `json:"points,omitempty"`
	Standings []Standing    `json:"standings,omitempty"`
	// States is zero until the first check of the whole states.
	States StateVerdict `json:"states,omitzero"`
}

// Standing returns a replica's standing, or nil if the replica was never compared.
func (d *DigestReport) Standing(id engine.NodeID) *Standing {
	i, ok := slices.BinarySearchFunc(d.Standings, id, CompareStandings)
	if !ok {
		return nil
	}
	return &d.Standings[i]
}

// CompareStandings orders standings by node.
func CompareStandings(s Standing, id engine.NodeID) int {
	return strings.Compare(string(s.Node), string(id))
}

// Quarantined reports whether a replica is quarantined.
func (d *DigestReport) Quarantined(id engine.NodeID) bool {
	s := d.Standing(id)
	return s != nil && s.Differs != 0
}

// Disputed counts the replicas whose digests differ while no digest has a majority.
func (d *DigestReport) Disputed() (n int) {
	if d == nil {
		return 0
	}
	for i := range d.Standings {
		if d.Standings[i].Disputed != 0 {
			n++
		}
	}
	return n
}

// HasDispute reports whether the results or the states of any replicas differ without a majority.
func (d *DigestReport) HasDispute() bool {
	return d != nil && (d.Disputed() > 0 || d.States.IsDisputed())
}

// VotersDisagree reports whether the results or the whole states of voters differ, and no majority of them has the same.
// The group then refuses commands and linearizable reads, because its responses would depend on which voter leads.
func (d *DigestReport) VotersDisagree(members engine.Membership) bool {
	return d.HasDispute() && (d.resultsDisagree(members) || d.statesDisagree(members))
}

func (d *DigestReport) statesDisagree(members engine.Membership) bool {
	holders := map[uint64]int{}
	voters, most := 0, 0
	for _, m := range members.Members {
		if m.Suffrage != engine.Voter || d.Quarantined(m.ID) {
			continue
		}
		voters++
		if hash := d.States.Standing(m.ID).DisputedHash; hash != 0 {
			holders[hash]++
			most = max(most, holders[hash])
		}
	}
	return len(holders) > 1 && 2*most <= voters
}

func (d *DigestReport) resultsDisagree(members engine.Membership) bool {
	holders := map[uint64]int{}
	voters, most, rebuilt := 0, 0, 0
	for _, m := range members.Members {
		if m.Suffrage != engine.Voter || d.Quarantined(m.ID) {
			continue
		}
		voters++
		switch s := d.Standing(m.ID); {
		case s == nil:
		case s.Disputed != 0:
			holders[s.Digest]++
			most = max(most, holders[s.Digest])
		case s.Agreed >= d.Judged: // it has the state that an operator has chosen, or has agreed with a majority since
			rebuilt++
		}
	}
	return len(holders) > 1 && 2*(most+rebuilt) <= voters
}

// DigestAt returns this replica's digest after the command with this number.
func (d *DigestReport) DigestAt(number uint64) (digest uint64, ok bool) {
	for _, p := range d.Points {
		if p.Number == number {
			return p.Digest, true
		}
	}
	return 0, false
}

// Clone returns an independent copy.
func (d *DigestReport) Clone() *DigestReport {
	c := *d
	c.Points, c.Standings = slices.Clone(d.Points), slices.Clone(d.Standings)
	c.States.Standings = slices.Clone(d.States.Standings)
	return &c
}

// Late reports whether the replica's digest was missing at the newest comparison. The
// digest may still arrive.
func (s *Standing) Late() bool { return s.Silent != 0 && s.Differs == 0 }

// DriftHint is appended to every message about replicas that differ.
const DriftHint = ". 'diarchy plugin verify' finds out what the machine depends on: " + fsm.Drift

// String says why the replica is quarantined.
func (s *Standing) String() string {
	switch s.Cause {
	case StateDiffers:
		return fmt.Sprintf("its state differs from the majority's after command %d; see 'diarchy group rebuild'", s.Differs)
	case StateDamaged:
		return "its machine's file is damaged, and another replica's is sound; see 'diarchy group rebuild'"
	}
	return fmt.Sprintf("its results differ from the majority's at command %d%s; see 'diarchy group rebuild'%s", s.Differs, s.AgreedUntil(), DriftHint)
}

// AgreedUntil returns a text in brackets: the last command after which the replica still had the
// majority's digest.
func (s *Standing) AgreedUntil() string {
	if s.Agreed == 0 {
		return " (it had not been compared before)"
	}
	return fmt.Sprintf(" (the same until %d)", s.Agreed)
}
