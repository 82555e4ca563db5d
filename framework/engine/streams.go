package engine

import (
	"context"
	"fmt"
	"net"

	"github.com/google/uuid"
)

// Plane says what kind of traffic a connection between nodes carries.
type Plane uint8

// Planes.
const (
	// PlaneRaft connects two replicas of a group. It is for raft, and for any engine that
	// has separate connections for each group.
	PlaneRaft Plane = 1
	// PlaneVSR carries the control frames of all VSR groups between two nodes.
	PlaneVSR Plane = 2
	// PlanePeer carries the framework's own calls between nodes.
	PlanePeer Plane = 3
	// PlaneBulk carries snapshots and log repair, so that they do not delay other
	// traffic. An engine may use it for one group or for all groups together.
	PlaneBulk Plane = 4
)

// UUID is 16 random or hashed bytes; the zero value means none.
type UUID [16]byte

func (u UUID) String() string { return uuid.UUID(u).String() }

// MarshalText returns the canonical form.
func (u UUID) MarshalText() ([]byte, error) { return []byte(u.String()), nil }

// UnmarshalText parses the canonical form.
func (u *UUID) UnmarshalText(b []byte) (err error) {
	*u, err = ParseUUID(string(b))
	return err
}

// ParseUUID parses the canonical 36-character form.
func ParseUUID(s string) (UUID, error) {
	u, err := uuid.Parse(s)
	if err != nil || len(s) != 36 { // the catalogue refuses the library's other forms, also in a replay
		return UUID{}, fmt.Errorf("not a UUID: %q", s)
	}
	return UUID(u), nil
}

// GroupIdentity identifies a group. ID and Incarnation must be equal at both ends of a
// connection.
type GroupIdentity struct {
	// ID is new for each group created.
	ID UUID
	// Incarnation grows when the group is recovered from a lost quorum, so that a member
	// that was not part of the recovery cannot rejoin.
	Incarnation uint32
	// Name is for logs only.
	Name string
}

// Streams dials and accepts connections between nodes. It provides TLS, the check of
// identities and injected faults for every engine. It is safe for concurrent use.
type Streams interface {
	// Dial connects to a node for a plane and group. For a connection that all groups share,
	// the group is GroupIdentity{}. Dial returns once the other node has accepted the
	// handshake. If that node refuses, the error is a *RefusedError.
	Dial(ctx context.Context, to NodeID, plane Plane, group GroupIdentity) (net.Conn, error)

	// Listen returns the listener for a plane and group. Each plane and group can have
	// only one open listener at a time.
	Listen(plane Plane, group GroupIdentity) (PeerListener, error)
}

// PeerListener accepts connections whose caller is known.
type PeerListener interface {
	// Accept waits for the next connection. After Close the error is net.ErrClosed.
	Accept() (PeerConn, error)
	Close() error
}

// PeerConn is an accepted connection.
type PeerConn interface {
	net.Conn
	// From is the node at the other end, verified by its certificate if TLS is on.
	From() NodeID
}

// Resolver returns the peer address of a node as gossip last reported it. A Resolver must
// be quick; ok is false if the node is unknown.
type Resolver func(NodeID) (addr string, ok bool)

// RefusedError says that the other node has refused a connection.
type RefusedError struct {
	To   NodeID
	Code RefusalCode
	// Reason begins with the name of Code.
	Reason string
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("node %s refused the connection: %s", e.To, e.Reason)
}

// RefusalCode says why a connection was refused.
type RefusalCode uint8

// Reasons for a refusal.
const (
	// RefusedVersion: the nodes speak different versions of the protocol.
	RefusedVersion RefusalCode = iota + 1
	// RefusedMalformed: the first message cannot be decoded.
	RefusedMalformed
	// RefusedIdentity: the caller has not proved by certificate that it is the node it
	// claims to be.
	RefusedIdentity
	// RefusedCluster: the nodes belong to different clusters.
	RefusedCluster
	// RefusedNode: the called node is not the node that the caller wants to reach.
	RefusedNode
	// RefusedSameID: caller and called node have the same id, because a data directory
	// was copied.
	RefusedSameID
	// RefusedListener: the node has no listener for this plane and group.
	RefusedListener
	// RefusedIncarnation: the node has the group in another incarnation.
	RefusedIncarnation
	// RefusedBusy: the node has too many connections, or does not accept them fast
	// enough. A later try may succeed.
	RefusedBusy
	// RefusedCopy: one of the two nodes runs on an old copy of its data directory.
	RefusedCopy
)

var refusalNames = [...]string{
	"refused", "other version", "malformed hello", "identity", "other cluster", "other node", "same node id",
	"no such listener here", "other incarnation", "too many connections", "copy of a node",
}

func (c RefusalCode) String() string {
	if int(c) < len(refusalNames) {
		return refusalNames[c]
	}
	return refusalNames[0]
}

func (p Plane) String() string {
	if p < PlaneRaft || p > PlaneBulk {
		return fmt.Sprintf("plane %d", uint8(p))
	}
	return [...]string{"raft", "vsr", "peer service", "bulk"}[p-1]
}
