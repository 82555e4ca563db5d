package vsr

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Role is a member's role in the group.
type Role uint8

// The roles. A learner receives and applies everything but is not part of any quorum.
const (
	Voter Role = iota + 1
	Learner
)

// Member is a replica in a configuration.
type Member struct {
	ID   ID
	Role Role
	Name string // the node's permanent name, at most NameBytesMax bytes; this package does not interpret it
}

// NameBytesMax is the longest name, in bytes.
const NameBytesMax = 255

// Membership is one configuration of a group (D10). It does not change once it is
// shared.
type Membership struct {
	Epoch    uint64
	First    uint64   // counter of the epoch's first view
	Op       Op       // the op that created this configuration; 0 for the first
	Sum      Checksum // checksum of the op that created this configuration
	Lineage  Checksum // hash chain over all configurations
	Members  []Member // ascending by ID
	Previous []ID     // members of the previous configuration, who must be told of this configuration
}

// VotersMax is the largest number of voters in a group.
const VotersMax = 7

// NewMembership returns a group's first configuration.
func NewMembership(members ...Member) Membership {
	m := Membership{Members: slices.Clone(members)}
	m.sort()
	m.Lineage = m.lineage(0)
	return m
}

func (m *Membership) sort() {
	slices.SortFunc(m.Members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
}

// Role returns the role of a replica, or 0 if it is not a member.
func (m *Membership) Role(id ID) Role {
	for _, x := range m.Members {
		if x.ID == id {
			return x.Role
		}
	}
	return 0
}

func (m *Membership) Voters() int {
	n := 0
	for _, x := range m.Members {
		if x.Role == Voter {
			n++
		}
	}
	return n
}

// Primary returns the primary of a view of this epoch, or 0 if there are no voters.
func (m *Membership) Primary(v View) ID {
	n := uint64(m.Voters())
	if n == 0 {
		return 0
	}
	i := v.Counter() % n
	for _, x := range m.Members {
		if x.Role != Voter {
			continue
		}
		if i == 0 {
			return x.ID
		}
		i--
	}
	return 0
}

// newer reports whether this configuration is later than another.
func (m *Membership) newer(o *Membership) bool {
	return m.Epoch > o.Epoch || m.Epoch == o.Epoch && m.Op > o.Op
}

// named reports whether a replica is a member now or was one in the previous
// configuration.
func (m *Membership) named(id ID) bool {
	return m.Role(id) != 0 || slices.Contains(m.Previous, id)
}

// With returns the next configuration, in which one member is added, removed or has
// another role. Role 0 removes the member. An existing member keeps its name.
func (m *Membership) With(id ID, role Role, name string) Membership {
	next := Membership{Epoch: m.Epoch}
	for _, x := range m.Members {
		next.Previous = append(next.Previous, x.ID)
		if x.ID != id {
			next.Members = append(next.Members, x)
		} else {
			name = x.Name
		}
	}
	if role != 0 {
		next.Members = append(next.Members, Member{id, role, name})
		next.sort()
	}
	if m.Role(id) == Voter || role == Voter {
		next.Epoch++
	}
	next.Lineage = next.lineage(m.Lineage)
	return next
}

// Follows reports whether this configuration is the next one after that with the given Lineage.
func (m *Membership) Follows(before Checksum) bool { return m.lineage(before) == m.Lineage }

func (m *Membership) lineage(before Checksum) Checksum {
	b := binary.LittleEndian.AppendUint64(nil, uint64(before))
	b = binary.LittleEndian.AppendUint64(b, m.Epoch)
	for i := range m.Members {
		b = m.Members[i].encode(b)
	}
	return nonzero(xxhash.Sum64(b))
}

// quorum is the size of both the replication quorum and the view change quorum (D16).
func quorum(voters int) int { return voters/2 + 1 }

// nackQuorum is how many voters must deny an op before it may be removed. A voter
// denies an op if its log proves that it never acknowledged the op.
func nackQuorum(voters int) int { return voters - quorum(voters) + 1 }

// meetQuorum: any set of this many voters shares a member with every view change quorum. If
// so many voters are still in a view, no later view has begun (D12).
func meetQuorum(voters int) int { return voters - quorum(voters) + 1 }

func (x *Member) encode(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(x.ID))
	b = append(b, byte(x.Role), byte(len(x.Name)))
	return append(b, x.Name...)
}

// decodeMember reads one member. It returns false if the bytes are too short.
func decodeMember(b []byte) (x Member, rest []byte, ok bool) {
	const fixed = 10
	if len(b) < fixed {
		return x, nil, false
	}
	end := fixed + int(b[9])
	if len(b) < end {
		return x, nil, false
	}
	return Member{ID(binary.LittleEndian.Uint64(b)), Role(b[8]), string(b[fixed:end])}, b[end:], true
}

// encode returns the body of a KindConfig or KindLearners op.
func (m *Membership) encode() []byte {
	le := binary.LittleEndian
	b := le.AppendUint64(nil, m.Epoch)
	b = le.AppendUint64(b, m.First)
	b = le.AppendUint64(b, uint64(m.Lineage))
	b = le.AppendUint32(b, uint32(len(m.Members)))
	for i := range m.Members {
		b = m.Members[i].encode(b)
	}
	for _, id := range m.Previous {
		b = le.AppendUint64(b, uint64(id))
	}
	return b
}

var errMembership = errors.New("vsr: membership cannot be decoded")

// DecodeMembership reads the body of a KindConfig or KindLearners entry.
func DecodeMembership(e *Entry) (Membership, error) {
	le := binary.LittleEndian
	b := e.Body
	if len(b) < 28 {
		return Membership{}, errMembership
	}
	m := Membership{Epoch: le.Uint64(b), First: le.Uint64(b[8:]), Lineage: Checksum(le.Uint64(b[16:])), Op: e.Op, Sum: e.Checksum}
	n := le.Uint32(b[24:])
	if b = b[28:]; n > membersMax {
		return Membership{}, errMembership
	}
	for ; n > 0; n-- {
		x, rest, ok := decodeMember(b)
		if !ok {
			return Membership{}, errMembership
		}
		m.Members = append(m.Members, x)
		b = rest
	}
	if len(b)%8 != 0 || len(b) > 8*membersMax {
		return Membership{}, errMembership
	}
	for ; len(b) > 0; b = b[8:] {
		m.Previous = append(m.Previous, ID(le.Uint64(b)))
	}
	if !m.wellFormed() {
		return Membership{}, errMembership
	}
	return m, nil
}
