package service

import (
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// A Question is what a probe wants to know of a node.
type Question string

// The questions.
const (
	// ForClients: may clients be sent to this node? A group that has stopped does not count against it.
	ForClients Question = "clients"
	// ForRestart: is this node back, so that a rolling restart may go on? Its replicas must work, in
	// all groups that serve. After the loss of its disk, it must have got its votes back.
	ForRestart Question = "restart"
	// ForTermination: may this node's server be terminated, and its disk with it? All voters of all groups must work, no
	// replica may be moving, and no group may need the node for its quorum or its last copy.
	ForTermination Question = "terminate"
	// ForAll: the node has been back once, and now each of its replicas knows a leader and has a
	// running machine.
	ForAll Question = ""
)

// A Condition is the health of a replica. If several apply, it is the first of this list.
type Condition string

// The conditions.
const (
	Unreachable Condition = "unreachable"
	Stopped     Condition = "stopped"
	Starting    Condition = "starting"
	DiskHangs   Condition = "disk hangs"
	DiskFull    Condition = "disk full"
	// CutOff: it answers, but its leader does not hear from it.
	CutOff Condition = "cut off"
	// Impaired: its engine reports a trouble, see ReplicaStatus.Warning.
	Impaired Condition = "impaired"
	// Behind: it takes too long to store what the group has committed.
	Behind Condition = "behind"
	// Capturing: nothing is wrong, but it should not lead now, see MachineStatus.Capturing.
	Capturing Condition = "capturing"
	// MachineDown: its machine does not serve, see MachineStatus.State.
	MachineDown Condition = "machine down"
	MachineSlow Condition = "machine slow"
	DiskSlow    Condition = "disk slow"
	// Fit: nothing is wrong. The replica may lead.
	Fit Condition = "fit"
)

// Works reports whether the group can rely on the replica for its quorum.
func (c Condition) Works() bool {
	return c == Fit || c == Capturing || c == DiskSlow || c == MachineSlow
}

// DiskStatus is what a node has measured with small writes to its data directory.
type DiskStatus struct {
	// Sync is the least time that the latest writes took until they were durable.
	Sync time.Duration `json:"sync,omitempty"`
	// Hangs is for how long a write has not returned; 0 until that is too long.
	Hangs time.Duration `json:"hangs,omitempty"`
}

// GroupHealth is the health of a group as a whole.
type GroupHealth struct {
	// Serves is true if the group takes commands.
	Serves bool `json:"serves"`
	// Voters is how many voters the group has, Working how many of them work, and Wanted how many it
	// should have at least.
	Voters  int `json:"voters"`
	Working int `json:"working"`
	Wanted  int `json:"wanted"`
	// Survives is how many more voters the group can lose; 0 if it has no working leader with a quorum.
	Survives int `json:"survives"`
	// SurvivesZones is how many whole zones it can lose now, whichever they are. If that is none, NeedsZones has those
	// whose loss would stop it. Both are empty in the same case, or if no node has a zone.
	SurvivesZones int      `json:"survives_zones,omitempty"`
	NeedsZones    []string `json:"needs_zones,omitempty"`
	// MoveAdvances is true while the new replica of a move is starting, or getting closer to the leader's state.
	MoveAdvances bool `json:"move_advances,omitempty"`
	// Tied is true if the group is tied to its nodes: see Service.SetTied.
	Tied bool `json:"tied,omitempty"`
	// Standby is nil unless the cluster has a standby.
	Standby *GroupStandby `json:"standby,omitempty"`
	// Problems has the same problems as GroupStatus.Problems, the worst first.
	Problems []Problem `json:"problems"`
}

// Severity says how bad a problem is.
type Severity string

// The severities, the worst first.
const (
	// Critical: a group takes no commands, or its replicas compute different results.
	Critical Severity = "critical"
	Warning  Severity = "warning"
	// Note: the operator may have chosen this, or it passes by itself. The cluster still counts as well.
	Note Severity = "note"
)

// A Problem is something that is wrong with a group or a node.
type Problem struct {
	// Name is a fixed word for the kind of problem, such as "too-few-voters".
	Name     string   `json:"name"`
	Severity Severity `json:"severity"`
	// Node is the name of the node that the problem is about, if there is one.
	Node string `json:"node,omitempty"`
	// Groups are the groups that have the problem. Text and Command are those of the first one.
	Groups []string `json:"groups,omitempty"`
	Text   string   `json:"text"`
	// Command is the command that helps, or else the one that says more. It never gives up a node or
	// data: such commands, and those that would be refused now, are only in Text.
	Command string `json:"command"`
	// Covers has the problems with the same cause, which are not listed by themselves.
	Covers []Symptom `json:"covers,omitempty"`
}

// NeedsEveryReplica reports whether no replica should be given up while a group has this problem, because any may be the
// last good one. That holds for critical problems, except for the limits that a group's own clients have reached.
func (p Problem) NeedsEveryReplica() bool {
	return p.Severity == Critical && p.Name != "backlog-full" && p.Name != "keys-full"
}

// A Symptom is a problem that another one covers. Its fields are those of a Problem.
type Symptom struct {
	Name     string   `json:"name"`
	Severity Severity `json:"severity"`
	Node     string   `json:"node,omitempty"`
}

// ClusterHealth is the health of all nodes and groups.
type ClusterHealth struct {
	Cluster engine.UUID `json:"cluster"`
	// Level is the cluster's feature level.
	Level int `json:"level"`
	// Well is true if there is no problem but notes.
	Well bool `json:"well"`
	// Problems has the worst first. A problem that several groups have with one node is listed once.
	Problems []Problem `json:"problems"`
	// Nodes and Groups are sorted by name.
	Nodes  []NodeHealth   `json:"nodes"`
	Groups []GroupSummary `json:"groups"`
	// Zones is sorted by name too, and is empty if no node has a zone.
	Zones []ZoneHealth `json:"zones,omitempty"`
	// AutoMoves is true if the cluster moves replicas by itself, so that groups survive more.
	AutoMoves bool `json:"auto_moves,omitempty"`
	// Standby is nil unless the cluster has one.
	Standby *StandbyHealth `json:"standby,omitempty"`
	// LeaderZones is where the leaders of the groups without a place of their own should be, the best zone first.
	LeaderZones []string `json:"leader_zones,omitempty"`
	// BackupRecipients has the NodeInfo.BackupRecipients of all reachable nodes, sorted.
	BackupRecipients []string `json:"backup_recipients,omitempty"`
}

// NoZone stands for the nodes without a zone, in a cluster where others have one. They count as one more zone.
const NoZone = "(none)"

// ZoneHealth is one zone in ClusterHealth.
type ZoneHealth struct {
	Name string `json:"name"`
	// Nodes is how many nodes the zone has, and Reachable how many of them answer.
	Nodes     int `json:"nodes"`
	Reachable int `json:"reachable"`
	// NeededBy are the groups that would lose their quorum if all these nodes stopped now.
	NeededBy []string `json:"needed_by"`
	// Site is "standby", "out" after a take-over by the other side, or "" for a zone that may have votes.
	Site string `json:"site,omitempty"`
}

// NodeHealth is one node in ClusterHealth.
type NodeHealth struct {
	ID        engine.NodeID `json:"id"`
	Name      string        `json:"name"`
	Zone      string        `json:"zone,omitempty"`
	Version   string        `json:"version"`
	Reachable bool          `json:"reachable"`
	Draining  bool          `json:"draining,omitempty"`
	// ReservedFor is how much longer the node is the only one that may be terminated: see Service.ReserveTermination.
	ReservedFor time.Duration `json:"reserved_for,omitempty"`
	// Replicas is how many replicas the node has, and Leads how many of them lead.
	Replicas int `json:"replicas"`
	Leads    int `json:"leads"`
	// NeededBy are the groups that would lose their quorum if the node stopped now.
	NeededBy []string `json:"needed_by"`
}

// GroupSummary is one group in ClusterHealth.
type GroupSummary struct {
	ID         engine.UUID `json:"id"`
	Name       string      `json:"name"`
	Engine     string      `json:"engine"`
	Machine    string      `json:"machine"`
	Durability string      `json:"durability"`
	// Leader is the name of the leader's node; "" if there is none.
	Leader string `json:"leader"`
	// Number is the newest command that a replica has applied.
	Number   uint64           `json:"number"`
	Usage    Usage            `json:"usage,omitzero"`
	Health   GroupHealth      `json:"health"`
	Replicas []ReplicaSummary `json:"replicas"`
	// Switching is true during a switch of engines.
	Switching bool `json:"switching,omitempty"`
	// FixedMembers is true if the group cannot change its members, so that no lost replica can be replaced.
	FixedMembers bool `json:"fixed_members,omitempty"`
}

// ReplicaSummary is one replica in GroupSummary.
type ReplicaSummary struct {
	// Name is the name of the replica's node.
	Name      string    `json:"name"`
	Suffrage  string    `json:"suffrage"`
	Condition Condition `json:"condition"`
}
