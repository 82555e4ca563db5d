package digests

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// Equal answers do not prove equal states. So now and then an entry opens a check, at which every replica hashes its whole
// state and has its file checked. A later entry has the results, and this file derives the verdict from them. It is kept
// apart from the standings of the answers, which the next equal answer would clear. The two meet only in the quarantine.

// Results are what the members have found in one check. The leader collects them and proposes them as a control entry.
type Results struct {
	Check   engine.Position
	Cost    time.Duration // of the slowest replica
	voters  int           // of the group, which may have more members than the entry
	members []memberResult
}

type memberResult struct {
	node  engine.NodeID
	flags resultFlags
	build byte   // members with the same number have the same build and interpreter
	hash  uint64 // 0 for none
}

type resultFlags byte

const (
	isVoter     resultFlags = 1 << iota
	isComplete              // it has done all that its machine can do
	hasMissed               // it runs, but has not
	hasPassed               // its file was checked, and is sound
	isDamaged               // its file is not
	hasReplayed             // the audit of a replay has a finding on it
	isCopy                  // since all states last agreed, it has got another replica's state, or replayed another build's commands
	resultFlagsEnd
)

func (m *memberResult) is(f resultFlags) bool { return m.flags&f != 0 }

// Encode returns the control entry. It is no longer than that of a Comparison.
func (r *Results) Encode() []byte {
	b := binary.AppendUvarint([]byte{byte(codec.ControlStateResults)}, uint64(r.Check))
	b = binary.AppendUvarint(b, uint64(min(r.Cost, restMax).Microseconds()))
	b = binary.AppendUvarint(b, uint64(r.voters))
	b = binary.AppendUvarint(b, uint64(len(r.members)))
	for _, m := range r.members {
		b = append(codec.AppendBytes(b, []byte(m.node)), byte(m.flags), m.build)
		b = binary.LittleEndian.AppendUint64(b, m.hash)
	}
	return b
}

// Read decodes the bytes that follow the control kind; false if they are malformed.
func (r *Results) Read(d *codec.Decoder) bool {
	r.Check = engine.Position(d.Uvarint())
	r.Cost = time.Duration(min(d.Uvarint(), uint64(restMax.Microseconds()))) * time.Microsecond
	r.voters = int(min(d.Uvarint(), 1<<20))
	for range d.Count(11) {
		m := memberResult{node: engine.NodeID(d.Bytes()), flags: resultFlags(d.Byte()), build: d.Byte(), hash: d.Uint64()}
		if m.flags >= resultFlagsEnd || len(r.members) == comparedMax {
			return false
		}
		r.members = append(r.members, m)
	}
	return d.Ended()
}

// OpenCheck begins a check. It returns false if another is open.
func (d *State) OpenCheck(c service.StateCheck) bool {
	if d.States.Open.At != 0 {
		return false
	}
	d.States.Open = c
	return true
}

// VoidCheck is called at an entry after which a state may no longer be the one that was hashed. The open check gets no verdict.
func (d *State) VoidCheck(now time.Time) {
	v := &d.States
	v.Outdated = v.Last.At != 0
	if v.Open.At != 0 {
		v.Misses++
		endCheck(v, now, min(max(now.Sub(v.Open.Time), 0), v.Cost))
	}
}

// StateWasRebuilt is called before Readmit.
func (d *State) StateWasRebuilt(id engine.NodeID, now time.Time) {
	d.VoidCheck(now)
	v := &d.States
	i := slices.IndexFunc(v.Standings, func(s service.StateStanding) bool { return s.Node == id })
	if i < 0 {
		return
	}
	v.Standings[i] = service.StateStanding{Node: id, MendedAt: v.Standings[i].MendedAt}
	if s := d.Standing(id); s != nil && s.Cause != "" {
		v.Standings[i].MendedAt = now
	}
}

// JudgeStates gives the open check its verdict, and quarantines the replicas that it condemns. It returns false if the
// results are of another check. Like FindDivergent, it uses only what is equal on all replicas.
func (d *State) JudgeStates(r *Results, now time.Time) bool {
	v := &d.States
	if r.Check != v.Open.At || r.Check == 0 {
		return false
	}
	// The word of a replica that is quarantined by now counts for nothing.
	j := jury{voters: r.voters, members: slices.DeleteFunc(slices.Clone(r.members), func(m memberResult) bool { return d.Quarantined(m.node) })}
	var standings []service.StateStanding
	for i := range r.members {
		m := &r.members[i]
		s := v.Standing(m.node)
		s.Agrees, s.Vouched = false, false
		if !d.Quarantined(m.node) {
			j.amend(&s, m, r.Check)
			if cause := j.condemns(m); cause != "" {
				d.Quarantine(m.node, v.Open.Number)
				d.Standing(m.node).Cause = cause
			}
		}
		standings = append(standings, s)
	}
	v.Standings = standings // former members are dropped
	if j.isUnanimous() {
		v.Agreed = v.Open
	}
	if v.Misses++; !j.has(func(m *memberResult) bool { return m.is(hasMissed) }) {
		v.Misses = 0
	}
	if r.Cost > 0 {
		v.Cost = r.Cost
	}
	v.Last, v.Outdated = v.Open, false
	endCheck(v, now, r.Cost)
	return true
}

// A jury is the members whose results count.
type jury struct {
	voters  int
	members []memberResult
}

func (j *jury) count(matches func(*memberResult) bool) (n int) {
	for i := range j.members {
		if matches(&j.members[i]) {
			n++
		}
	}
	return n
}

func (j *jury) has(matches func(*memberResult) bool) bool { return j.count(matches) > 0 }

func (j *jury) holders(hash uint64) int {
	return j.count(func(m *memberResult) bool { return m.hash == hash })
}

// witnesses counts the holders that have come by a hash on their own. A copy has whatever was wrong with its source.
func (j *jury) witnesses(hash uint64) int {
	return j.count(func(m *memberResult) bool { return m.hash == hash && !m.is(isCopy) })
}

func (j *jury) hashes() int { return len(j.members) - j.holders(0) }

func (j *jury) isUnanimous() bool {
	return j.hashes() > 1 && j.has(func(m *memberResult) bool { return m.hash != 0 && j.holders(m.hash) == j.hashes() })
}

// amend brings a member's standing up to date. What the check has not looked at stays as it was.
func (j *jury) amend(s *service.StateStanding, m *memberResult, check engine.Position) {
	if m.is(isComplete) {
		s.Checked = check
	}
	if m.is(hasPassed | isDamaged) {
		s.Damaged = m.is(isDamaged)
	}
	if m.hash != 0 && j.hashes() > 1 {
		s.Agrees = j.prevails(m.hash)
		s.Differs = !s.Agrees
	}
	s.Vouched = j.isVouched(m)
	switch {
	case j.has(j.isOfMajority):
		s.DisputedHash = 0
	case m.hash != 0 && (s.DisputedHash != 0 || j.hasRival(m)):
		s.DisputedHash = m.hash
	}
}

// isOfMajority reports whether a majority of all voters has a member's hash, as copies or with other builds too.
func (j *jury) isOfMajority(m *memberResult) bool {
	return m.hash != 0 && 2*j.count(func(o *memberResult) bool { return o.is(isVoter) && o.hash == m.hash }) > j.voters
}

// hasRival reports whether a voter's state differs from that of another voter with its build. Another build or
// interpreter may write the same state with other bytes, so its hash proves no difference.
func (j *jury) hasRival(m *memberResult) bool {
	return m.is(isVoter) && j.has(func(o *memberResult) bool {
		return o.is(isVoter) && o.hash != 0 && o.hash != m.hash && o.build == m.build
	})
}

// prevails reports whether a hash is that of the voters' majority, however many learners have another. If there is no such
// majority, it must be that of all replicas, or of most witnesses.
func (j *jury) prevails(hash uint64) bool {
	if j.has(j.decides) {
		return j.has(func(o *memberResult) bool { return o.hash == hash && j.decides(o) })
	}
	all := j.count(func(m *memberResult) bool { return m.hash != 0 && !m.is(isCopy) })
	return j.isUnanimous() || j.holders(hash) > 1 && 2*j.witnesses(hash) > all
}

// isVouched reports whether a member is one of a majority of all voters that have one hash and one build, and no finding.
// Voters that are down or quarantined count against that majority.
func (j *jury) isVouched(m *memberResult) bool {
	backs := func(o *memberResult) bool {
		return o.is(isVoter) && !o.is(isDamaged|hasReplayed) && o.hash == m.hash && o.build == m.build
	}
	return m.hash != 0 && backs(m) && 2*j.count(backs) > j.voters
}

// decides reports whether a member's hash counts against others. An only voter is a majority, and so is a voter with its copy.
// But one replica's word does not show that the fault is another's.
func (j *jury) decides(m *memberResult) bool { return j.isVouched(m) && j.witnesses(m.hash) > 1 }

// isOutvoted reports whether more replicas have some other hash than this member's.
func (j *jury) isOutvoted(m *memberResult) bool {
	return m.hash != 0 && j.has(func(o *memberResult) bool { return o.hash != 0 && j.holders(o.hash) > j.holders(m.hash) })
}

// condemns returns why a member is quarantined, or "". Either reason needs a voter that is not condemned itself.
func (j *jury) condemns(m *memberResult) service.StateOutcome {
	// Another version of SQLite checks other things. And a file may pass only because it has lost the row that is at fault.
	passesInstead := func(o *memberResult) bool {
		return o.is(isVoter) && o.is(hasPassed) && !o.is(isDamaged) && o.build == m.build && !j.isOutvoted(o) && !j.loses(o)
	}
	switch {
	case m.is(isDamaged) && j.has(passesInstead):
		return service.StateDamaged
	case j.loses(m):
		return service.StateDiffers
	}
	return ""
}

// loses reports whether a majority with the member's own build vouches for another hash.
func (j *jury) loses(m *memberResult) bool {
	return m.hash != 0 && j.has(func(o *memberResult) bool { return o.hash != m.hash && o.build == m.build && j.decides(o) })
}
