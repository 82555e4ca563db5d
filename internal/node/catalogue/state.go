package catalogue

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"maps"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

const (
	Format        = 1
	nodesMax      = 1024
	GroupsMax     = 4096
	tombstonesMax = 4096
	departedMax   = 1024
)

// State is the whole state of the catalogue. A snapshot is the State as JSON.
// Invariants:
//   - Nodes is sorted by ID, and no two nodes have the same Name;
//   - Groups is sorted by Name, and no two groups have the same Name or ID;
//   - every node in a group's Placed was registered when it was placed, except the founders of
//     the system group;
//   - Founders is a subset of Placed, and so is Learners, but for the node of a cleared move;
//   - no group is in both Groups and Destroyed;
//   - Access is sorted by Name, and no two grants have the same Name, Token or
//     Certificate.
type State struct {
	Format int `json:"format"`
	// Number is the number of the last applied command.
	Number  uint64      `json:"number"`
	Cluster engine.UUID `json:"cluster"`
	// Level is the cluster's feature level; 0 means 1. See FeatureLevel.
	Level     int         `json:"level,omitempty"`
	Nodes     []Node      `json:"nodes,omitempty"`
	Groups    []Group     `json:"groups,omitempty"`
	Destroyed []tombstone `json:"destroyed,omitempty"`
	// Forgotten is the highest Created of the tombstones that were dropped because there were
	// too many. It is 0 if no tombstone was dropped. See MayBeDestroyed.
	Forgotten uint64 `json:"forgotten,omitempty"`
	// UsedNames has the names of destroyed groups, from level.UsedNames on.
	UsedNames usedNames `json:"used_names,omitzero"`
	// Departed has the latest nodes that have left for good, the oldest first.
	Departed []engine.NodeID `json:"departed,omitempty"`
	// Expired has the latest nodes that were dropped because they were dead, the oldest first. None is in Nodes. See expire.go.
	Expired []expiredNode `json:"expired,omitempty"`
	// Access has the tokens and certificates with rules, see access.go.
	Access []service.Grant `json:"access,omitempty"`
	// Restored tells how far the grants of a backup have been restored; nil if none have.
	Restored *RestoredGrant `json:"restored,omitempty"`
	// Programs are the deployed builds, the oldest first: see programs.go.
	Programs []Program `json:"programs,omitempty"`
	// AutoMoves: the cluster moves replicas by itself, so that groups survive more. It begins as true only in a
	// cluster that was founded at level.Rebalancing or later. In others, nobody knows which voters operators have chosen.
	AutoMoves bool `json:"auto_moves,omitempty"`
	// Standby and Out are sorted, and have no zone in common. LeaderZones is the default of GroupInfo.LeaderZone. None of
	// the three is ever modified. See sites.go.
	Standby     []string `json:"standby,omitempty"`
	Out         []string `json:"out,omitempty"`
	LeaderZones []string `json:"leader_zones,omitempty"`
	// Reservation is the latest one, which may have ended. See reservation.go.
	Reservation reservation `json:"reservation,omitzero"`
}

// Node is a node that has joined the cluster.
type Node struct {
	ID      engine.NodeID `json:"id"`
	Name    string        `json:"name"`
	Version string        `json:"version"`
	// Former is the name that the node had until another node took over that name.
	Former string `json:"former,omitempty"`
	// Draining: the node is about to leave the cluster, and gets no new replicas.
	Draining bool `json:"draining,omitempty"`
	// Zone names the node's rack or data centre: nodes in one zone can fail together.
	Zone string `json:"zone,omitempty"`
	// SmallSystem: the node is configured for a system group of fewer than SystemVoters voters.
	SmallSystem bool `json:"small_system,omitempty"`
	// Compiled is nil if the node has named nothing, as below level.Compiled. It is never modified.
	Compiled *Compiled `json:"compiled,omitempty"`
	// Site follows from Zone, State.Standby and State.Out.
	Site Site `json:"site,omitempty"`
}

// Group is what the catalogue stores about a group. Founders are the nodes in Placed that may
// form the group: they were named when the group was created, and have been members ever
// since. A node that was placed later must never bootstrap the group.
type Group struct {
	service.GroupInfo
	Founders []engine.NodeID `json:"founders,omitempty"`
	// Created is the number of the command that created the group; 0 for a group from before
	// level.CreatedNumbers.
	Created uint64 `json:"created,omitempty"`
	// Move is the move that is under way; nil if there is none. It is never modified.
	Move *Move `json:"move,omitempty"`
	// Learners are the replicas that are not meant to vote, or not yet. Lost is how many voters the
	// group has lost in recoveries and not got back. See WantedVoters.
	Learners []engine.NodeID `json:"learners,omitempty"`
	Lost     int             `json:"lost,omitempty"`
	// Vacant is how many votes it has given up for lack of nodes, in drains and take-overs. See VotesToGain.
	Vacant int `json:"vacant,omitempty"`
	// Tie is what operators have last done or said about the group's voters. See IsTied.
	Tie Tie `json:"tie,omitempty"`
	// Survivors are the nodes on which a take-over recovers the group, until that is done. It is never modified.
	Survivors []engine.NodeID `json:"survivors,omitempty"`
}

// tombstone remembers a destroyed group until all nodes with a replica of that group have
// removed their data. Nodes remove data only if there is a tombstone, never because the
// catalogue lacks a group.
type tombstone struct {
	ID    engine.UUID     `json:"id"`
	Name  string          `json:"name"`
	Nodes []engine.NodeID `json:"nodes,omitempty"`
	// Created is copied from the destroyed group's field Group.Created.
	Created uint64 `json:"created,omitempty"`
}

// MayBeDestroyed is for a group that is missing from the catalogue. It reports whether the
// group may have been destroyed, and its tombstone dropped since. The argument is the group's
// field Created. A group can also be missing because a recovery of the catalogue lost the
// newest commands. For such a group the result is false: it is newer than all groups whose
// tombstones were dropped.
func (s *State) MayBeDestroyed(created uint64) bool {
	return s.Forgotten > 0 && created <= s.Forgotten
}

// FeatureLevel returns the cluster's feature level. Every registered node can read the
// formats of that level. See package level.
func (s *State) FeatureLevel() int { return max(1, s.Level) }

func (s *State) clone() *State {
	c := *s
	c.Nodes, c.Departed, c.Expired = slices.Clone(s.Nodes), slices.Clone(s.Departed), slices.Clone(s.Expired)
	c.Groups, c.Programs = slices.Clone(s.Groups), slices.Clone(s.Programs)
	for i := range c.Groups {
		g := &c.Groups[i]
		g.Nodes, g.Placed, g.Founders = slices.Clone(g.Nodes), slices.Clone(g.Placed), slices.Clone(g.Founders)
		g.Learners, g.Options = slices.Clone(g.Learners), maps.Clone(g.Options)
	}
	c.Access = slices.Clone(s.Access) // both copies share their lists of rules, which are never modified
	c.Destroyed = slices.Clone(s.Destroyed)
	for i := range c.Destroyed {
		c.Destroyed[i].Nodes = slices.Clone(s.Destroyed[i].Nodes)
	}
	return &c
}

// Node returns a node, or nil if it is not registered.
func (s *State) Node(id engine.NodeID) *Node {
	i, ok := slices.BinarySearchFunc(s.Nodes, id, func(n Node, id engine.NodeID) int { return cmp.Compare(n.ID, id) })
	if !ok {
		return nil
	}
	return &s.Nodes[i]
}

// NodeNamed returns the node with a name, or nil.
func (s *State) NodeNamed(name string) *Node {
	for i := range s.Nodes {
		if s.Nodes[i].Name == name {
			return &s.Nodes[i]
		}
	}
	return nil
}

// NameOf is a node's name for messages, or its id if the name is unknown.
func (s *State) NameOf(id engine.NodeID) string {
	if n := s.Node(id); n != nil {
		return n.Name
	}
	return string(id)
}

// Successor returns the name that another node has taken over from the given one, or "".
func (s *State) Successor(id engine.NodeID) string {
	if n := s.Node(id); n != nil {
		return n.Former
	}
	return ""
}

func (s *State) group(id engine.UUID) *Group {
	for i := range s.Groups {
		if s.Groups[i].ID == id {
			return &s.Groups[i]
		}
	}
	return nil
}

func (s *State) groupNamed(name string) *Group {
	for i := range s.Groups {
		if s.Groups[i].Name == name {
			return &s.Groups[i]
		}
	}
	return nil
}

// Tombstone returns the tombstone of a destroyed group, or nil if there is none.
func (s *State) Tombstone(id engine.UUID) *tombstone {
	for i := range s.Destroyed {
		if s.Destroyed[i].ID == id {
			return &s.Destroyed[i]
		}
	}
	return nil
}

// addGroup inserts a group. Groups stays sorted.
func (s *State) addGroup(g Group) {
	i, _ := slices.BinarySearchFunc(s.Groups, g.Name, func(g Group, name string) int { return cmp.Compare(g.Name, name) })
	s.Groups = slices.Insert(s.Groups, i, g)
}

func (s *State) addNode(n Node) {
	i, _ := slices.BinarySearchFunc(s.Nodes, n.ID, func(n Node, id engine.NodeID) int { return cmp.Compare(n.ID, id) })
	s.Nodes = slices.Insert(s.Nodes, i, n)
}

// dropFormer removes a node from the catalogue if the node has lost its name to another node
// and has no replicas left.
func (s *State) dropFormer(id engine.NodeID) {
	n := s.Node(id)
	if n == nil || n.Former == "" || s.replicasOn(id) > 0 {
		return
	}
	s.Nodes = slices.DeleteFunc(s.Nodes, func(n Node) bool { return n.ID == id })
}

// HasReplicas reports whether any group places a replica on a node.
func (s *State) HasReplicas(id engine.NodeID) bool { return s.replicasOn(id) > 0 }

// Unregistered returns the nodes that have replicas but are not registered. These are
// founders that have not started since the cluster was formed.
func (s *State) Unregistered() (out []engine.NodeID) {
	for i := range s.Groups {
		for _, id := range s.Groups[i].Placed {
			if s.Node(id) == nil && !slices.Contains(out, id) {
				out = append(out, id)
			}
		}
	}
	return out
}

func (s *State) replicasOn(id engine.NodeID) int {
	n := 0
	for i := range s.Groups {
		if slices.Contains(s.Groups[i].Placed, id) {
			n++
		}
	}
	return n
}

// ClusterID derives a cluster's UUID from the nodes that form it. Their order does not
// matter.
func ClusterID(nodes []engine.NodeID) engine.UUID {
	h := sha256.New()
	h.Write([]byte("diarchy cluster 1"))
	for _, id := range service.SortedIDs(nodes) {
		h.Write([]byte{0})
		h.Write([]byte(id))
	}
	return engine.UUID(h.Sum(nil)[:16])
}

// SystemGroupID is the id of a cluster's system group.
func SystemGroupID(cluster engine.UUID) engine.UUID {
	h := sha256.Sum256(append([]byte("diarchy system group 1\x00"), cluster[:]...))
	return engine.UUID(h[:16])
}

// incarnationStep leaves the lower bits for a hash of the surviving members. So two
// recoveries of one group with different survivors get different incarnations.
const incarnationStep = 1 << 16

// LeastRival returns the lowest incarnation that the same recovery could have given with other peers.
func LeastRival(incarnation uint32) uint32 { return incarnation - incarnation%incarnationStep }

// NextIncarnation returns an incarnation that is higher than the old one and also depends
// on the surviving peers.
func NextIncarnation(old uint32, peers []engine.NodeID) uint32 {
	h := sha256.New()
	for _, id := range peers {
		h.Write([]byte(id))
		h.Write([]byte{0})
	}
	return (old/incarnationStep+1)*incarnationStep | uint32(binary.BigEndian.Uint16(h.Sum(nil)))
}
