package discovery

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/hashicorp/memberlist"
)

// Limits of a node's metadata record. The longest record has metaHead + 16 +
// clientBytesMax + versionBytesMax + 16*expectMax = 402 bytes. memberlist panics above
// 512.
const (
	clientBytesMax  = 128
	versionBytesMax = 32
	// expectMax is the highest value of bootstrap_expect, which is the number of nodes that
	// form a new cluster. More nodes can join later.
	expectMax = 9
)

const (
	metaVersion = 1
	metaHead    = 82
	flagFormed  = 1 << 0
	flagsKnown  = flagFormed
)

// Meta is the metadata that a node publishes by gossip.
type Meta struct {
	ID engine.UUID
	// Cluster is the node's cluster; zero if it belongs to none.
	Cluster engine.UUID
	// Run is a random number, new for each run of the node. It distinguishes messages about
	// the current run from those about earlier runs.
	Run uint64
	// Expect is the node's bootstrap_expect; with 0 the node does not help to form a
	// cluster.
	Expect int
	// Agreement is the node's progress in forming a cluster.
	Agreement Agreement
	// Peer is the address for other nodes' connections. If its IP address is missing, other
	// nodes use the IP address that the node has in gossip.
	Peer netip.AddrPort
	// Client is the "host:port" for clients; may be empty.
	Client string
	// Version is the program's version.
	Version string
}

var errMeta = errors.New("malformed node metadata")

// encode returns the record. Version 1, integers big-endian:
//
//	 0 version   1 flags   2 phase   3 expect
//	 4 id [16]  20 cluster [16]  36 setHash [32]  68 run u64  76 peer port u16
//	78 peer address length (0, 4, 16)  79 client length  80 version length
//	81 number of ids in Agreement.Set
//	82 peer address, client, version, ids [16] each, ascending
func (m *Meta) encode() ([]byte, error) {
	if err := m.check(); err != nil {
		return nil, err
	}
	b := make([]byte, metaHead, memberlist.MetaMaxSize)
	b[0] = metaVersion
	if m.Cluster != (engine.UUID{}) {
		b[1] = flagFormed
	}
	b[2], b[3] = byte(m.Agreement.Phase), byte(m.Expect)
	copy(b[4:], m.ID[:])
	copy(b[20:], m.Cluster[:])
	if len(m.Agreement.Set) > 0 {
		h := setHash(m.Agreement.Set)
		copy(b[36:], h[:])
	}
	binary.BigEndian.PutUint64(b[68:], m.Run)
	binary.BigEndian.PutUint16(b[76:], m.Peer.Port())
	ip := m.Peer.Addr().AsSlice()
	b[78], b[79], b[80], b[81] = byte(len(ip)), byte(len(m.Client)), byte(len(m.Version)), byte(len(m.Agreement.Set))
	b = append(b, ip...)
	b = append(b, m.Client...)
	b = append(b, m.Version...)
	for _, id := range m.Agreement.Set {
		b = append(b, id[:]...)
	}
	if len(b) > memberlist.MetaMaxSize {
		return nil, fmt.Errorf("node metadata is %d bytes long, at most %d are allowed", len(b), memberlist.MetaMaxSize)
	}
	return b, nil
}

// CheckExpect checks the number of nodes that form a new cluster.
func CheckExpect(n int) error {
	if n < 0 || n > expectMax {
		return invalid("bootstrap_expect is %d: expected 0 (join only) to %d; more nodes join once the cluster is formed", n, expectMax)
	}
	return nil
}

// CheckClientAddr checks that gossip can carry an address for clients.
func CheckClientAddr(addr string) error {
	switch {
	case len(addr) > clientBytesMax:
		return invalid("the client address %q is %d bytes long, at most %d are allowed", addr, len(addr), clientBytesMax)
	case !printable(addr):
		return invalid("the client address holds characters other than printable ASCII")
	}
	return nil
}

// check validates records before they are sent and after they are received.
func (m *Meta) check() error {
	if err := cmp.Or(CheckClientAddr(m.Client), CheckExpect(m.Expect)); err != nil {
		return err
	}
	a := m.Agreement
	switch {
	case m.ID == engine.UUID{}:
		return errors.New("node metadata without an id")
	case len(m.Version) > versionBytesMax:
		return fmt.Errorf("the version %q is %d bytes long, at most %d are allowed", m.Version, len(m.Version), versionBytesMax)
	case !printable(m.Version):
		return errors.New("the version holds characters other than printable ASCII")
	case a.Phase > PhaseFormed:
		return fmt.Errorf("unknown phase %d", a.Phase)
	case (a.Phase == PhaseFormed) != (m.Cluster != engine.UUID{}) || a.Cluster != m.Cluster:
		return errors.New("a node is formed if and only if it names a cluster")
	case (a.Phase == PhasePrepared || a.Phase == PhaseReady) != (len(a.Set) > 0):
		return errors.New("a node has a set of ids if and only if it is prepared or ready")
	case len(a.Set) > expectMax || !ascending(a.Set):
		return fmt.Errorf("a set of ids holds at most %d, ascending", expectMax)
	}
	return nil
}

func printable(s string) bool {
	for i := range len(s) {
		if s[i] < ' ' || s[i] > '~' {
			return false
		}
	}
	return true
}

// decodeMeta decodes a record from another node. It accepts exactly the records that
// encode produces.
func decodeMeta(b []byte) (Meta, error) {
	if len(b) == 0 || b[0] != metaVersion {
		v := "none"
		if len(b) > 0 {
			v = fmt.Sprint(b[0])
		}
		return Meta{}, fmt.Errorf("%w: its version is %s, expected %d (does the node run another version of diarchy?)", errMeta, v, metaVersion)
	}
	if len(b) < metaHead || b[1]&^flagsKnown != 0 {
		return Meta{}, errMeta
	}
	ipLen, clientLen, versionLen, ids := int(b[78]), int(b[79]), int(b[80]), int(b[81])
	if len(b) != metaHead+ipLen+clientLen+versionLen+16*ids || ids > expectMax {
		return Meta{}, errMeta
	}
	var m Meta
	copy(m.ID[:], b[4:])
	copy(m.Cluster[:], b[20:])
	m.Run = binary.BigEndian.Uint64(b[68:])
	m.Expect = int(b[3])
	m.Agreement.Phase = Phase(b[2])
	rest := b[metaHead:]
	ip, ok := netip.AddrFromSlice(rest[:ipLen])
	if !ok && ipLen != 0 {
		return Meta{}, errMeta
	}
	m.Peer = netip.AddrPortFrom(ip, binary.BigEndian.Uint16(b[76:]))
	rest = rest[ipLen:]
	m.Client, rest = string(rest[:clientLen]), rest[clientLen:]
	m.Version, rest = string(rest[:versionLen]), rest[versionLen:]
	for i := range ids {
		m.Agreement.Set = append(m.Agreement.Set, engine.UUID(rest[16*i:16*i+16]))
	}
	var h [32]byte
	if ids > 0 {
		h = setHash(m.Agreement.Set)
	}
	if h != [32]byte(b[36:68]) || (b[1]&flagFormed != 0) != (m.Cluster != engine.UUID{}) {
		return Meta{}, errMeta
	}
	if m.Agreement.Phase == PhaseFormed {
		m.Agreement.Cluster = m.Cluster
	}
	if err := m.check(); err != nil {
		return Meta{}, fmt.Errorf("%w: %v", errMeta, err)
	}
	return m, nil
}
