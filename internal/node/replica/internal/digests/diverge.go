package digests

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

// Comparison has the replicas' digests after one command (a point). The
// leader collects them and proposes them as a control entry.
type Comparison struct {
	Epoch   engine.Position
	Number  uint64 // the number of the command after which the digests were taken; 0 if there are no digests to compare
	Restart bool   // all replicas set their sum of command hashes back to 0
	members []memberDigest
}

// memberDigest is one member's digest of a point.
type memberDigest struct {
	node   engine.NodeID
	voter  bool
	word   digestState
	digest uint64
}

type digestState uint8

const (
	digestNoMachine digestState = iota // the member's machine does not run
	digestMissing                      // the member's machine runs or may run, but no digest is known
	digestKnown
)

// comparedMax limits the number of members in one entry. comparisonBytesMax limits the
// entry's length.
const (
	comparedMax        = 64
	comparisonBytesMax = 32 + comparedMax*(1+service.NameBytesMax+2+8)
)

// A comparison is the longest control entry. The declaration does not compile if package service has another size for it.
var _ [service.ControlBytesMax]byte = [max(1024, comparisonBytesMax)]byte{}

const (
	comparisonRestart = 1
	memberVoter       = 0x80
)

// Encode returns the control entry.
func (c *Comparison) Encode() []byte {
	b := []byte{byte(codec.ControlCompare), codec.BoolByte(c.Restart) * comparisonRestart}
	b = binary.AppendUvarint(b, uint64(c.Epoch))
	b = binary.AppendUvarint(b, c.Number)
	b = binary.AppendUvarint(b, uint64(len(c.members)))
	for _, s := range c.members {
		b = codec.AppendBytes(b, []byte(s.node))
		b = append(b, byte(s.word)|codec.BoolByte(s.voter)*memberVoter)
		if s.word == digestKnown {
			b = binary.LittleEndian.AppendUint64(b, s.digest)
		}
	}
	return b
}

// Read decodes the bytes that follow the control kind; false if they are malformed.
func (c *Comparison) Read(d *codec.Decoder) bool {
	flags := d.Byte()
	c.Restart = flags&comparisonRestart != 0
	c.Epoch, c.Number = engine.Position(d.Uvarint()), d.Uvarint()
	for range d.Count(2) {
		s := memberDigest{node: engine.NodeID(d.Bytes())}
		b := d.Byte()
		s.voter, s.word = b&memberVoter != 0, digestState(b&^memberVoter)
		if s.word == digestKnown {
			s.digest = d.Uint64()
		}
		if s.word > digestKnown {
			return false
		}
		c.members = append(c.members, s)
	}
	return d.Ended() && flags&^comparisonRestart == 0
}

// FindDivergent decides which replicas diverge. It uses only the comparison and the results of
// earlier comparisons. These are equal on all replicas, so all replicas decide the same.
//
// The digest of a strict majority of the voters counts as right, and a replica with a different
// digest is quarantined. If there is no majority and the digests differ, all replicas that reported
// a digest are disputed. The dispute ends with the next comparison that has a majority. It also
// ends when one of these replicas has been rebuilt and the other disputed replicas have equal
// digests.
func (d *State) FindDivergent(c *Comparison) {
	switch {
	case c.Epoch != d.Epoch || c.Number < d.Judged:
		return // outdated: collected before a restore, or by a former leader
	case c.Number == d.Judged:
		d.checkLate(c)
		return
	}
	d.Judged = c.Number
	d.Points = slices.DeleteFunc(d.Points, func(p service.DigestPoint) bool { return p.Number < c.Number })
	right, decided, differ := d.majority(c)
	d.Right = 0
	if decided {
		d.Right = right
	}
	standings := make([]service.Standing, 0, len(c.members))
	for _, s := range c.members {
		now := service.Standing{Node: s.node}
		if old := d.Standing(s.node); old != nil {
			now = *old
		}
		switch {
		case d.ignores(s.node, c.Number):
		case s.word != digestKnown:
			if s.word == digestMissing && now.Silent == 0 {
				now.Silent = c.Number
			}
		case decided && s.digest == right:
			now = service.Standing{Node: s.node, Agreed: c.Number}
		case decided:
			now = service.Standing{Node: s.node, Agreed: now.Agreed, Differs: c.Number}
		case differ:
			now.Silent, now.Disputed, now.Digest = 0, cmp.Or(now.Disputed, c.Number), s.digest
		}
		standings = append(standings, now)
	}
	slices.SortFunc(standings, func(a, b service.Standing) int { return service.CompareStandings(a, b.Node) })
	d.Standings = standings // former members are dropped
}

// checkLate acts on a second comparison of the same point. The second comparison has
// digests that were missing in the first one.
func (d *State) checkLate(c *Comparison) {
	for _, s := range c.members {
		now := d.Standing(s.node)
		if now == nil || !now.Late() || s.word != digestKnown || d.Right == 0 {
			continue
		}
		if s.digest == d.Right {
			*now = service.Standing{Node: s.node, Agreed: c.Number}
		} else {
			*now = service.Standing{Node: s.node, Agreed: now.Agreed, Differs: c.Number}
		}
	}
}

// ignores reports whether a replica's digest of a point does not count, because the
// replica is quarantined or was rebuilt after that point.
func (d *State) ignores(id engine.NodeID, number uint64) bool {
	s := d.Standing(id)
	return s != nil && (s.Differs != 0 || number <= s.Agreed)
}

// majority finds the digest that a strict majority of the voters has. It counts only voters whose
// machine runs, and leaves out those that the method "ignores" excludes. The result "differ" is
// true if there is more than one digest.
func (d *State) majority(c *Comparison) (right uint64, decided, differ bool) {
	votes, voters := map[uint64]int{}, 0
	for _, s := range c.members {
		if s.word == digestNoMachine || d.ignores(s.node, c.Number) {
			continue
		}
		if s.voter {
			voters++
		}
		if s.word == digestKnown {
			votes[s.digest] += int(codec.BoolByte(s.voter))
		}
	}
	for digest, n := range votes {
		if 2*n > voters {
			right, decided = digest, true
		}
	}
	return right, decided, len(votes) > 1
}

// Quarantine excludes a replica by an operator's request.
func (d *State) Quarantine(id engine.NodeID, number uint64) {
	s := d.standingOf(id)
	if s.Differs == 0 {
		s.Differs = max(number, 1)
	}
}

// Readmit ends a quarantine after the replica was rebuilt.
func (d *State) Readmit(id engine.NodeID, number uint64) {
	*d.standingOf(id) = service.Standing{Node: id, Agreed: number}
	var had []uint64
	for _, s := range d.Standings {
		if s.Disputed != 0 && !slices.Contains(had, s.Digest) {
			had = append(had, s.Digest)
		}
	}
	if len(had) > 1 {
		return
	}
	for i := range d.Standings { // all replicas that are still disputed had the same digest, so the dispute is over
		d.Standings[i].Disputed, d.Standings[i].Digest = 0, 0
	}
}

func (d *State) standingOf(id engine.NodeID) *service.Standing {
	i, found := slices.BinarySearchFunc(d.Standings, id, service.CompareStandings)
	if !found {
		d.Standings = slices.Insert(d.Standings, i, service.Standing{Node: id})
	}
	return &d.Standings[i]
}
