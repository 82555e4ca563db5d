package health

import (
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

const (
	// CatchUpMax is the longest time to catch up with which a replica is current.
	CatchUpMax = time.Second
	// SilenceMax is the longest silence after which a leader still counts on a follower.
	SilenceMax = 3 * time.Second
	// SlowSync is the time for a small durable write from which a disk is slow.
	SlowSync = 100 * time.Millisecond
)

// Report is what a node tells other nodes about its replica.
type Report struct {
	Status      service.ReplicaStatus `json:"status"`
	Incarnation uint32                `json:"incarnation"`
	Membership  engine.Membership     `json:"membership"`
	// SwitchFor is how long the replica has known of the switch of engines that is under way.
	SwitchFor time.Duration `json:"switch_for,omitempty"`
	// Durable is true if the machine is known to keep its state on disk.
	Durable bool `json:"durable,omitempty"`
	// NoReload says why that state would not fit on the disk if it had to be loaded again; "" if it would.
	NoReload string `json:"no_reload,omitempty"`
	// New is true for NewFor after the replica was created together with its group.
	New bool `json:"new,omitempty"`
	// Unused is engine.Status.Unused.
	Unused bool `json:"unused,omitempty"`
	// The other fields are set by a leader.
	Peers     []engine.PeerProgress      `json:"peers,omitempty"`
	Followers map[engine.NodeID]Follower `json:"followers,omitempty"`
	// FileBytes is the size of its log and snapshots, if its machine does not count its size; 0 if that is not known.
	FileBytes int64 `json:"file_bytes,omitempty"`
	// Stuck has the followers that make no progress, each with the reason.
	Stuck map[engine.NodeID]string `json:"stuck,omitempty"`
	// NoRoom is why the leader takes only commands that free room; "" if it takes all.
	NoRoom string `json:"no_room,omitempty"`
	// SnapshotBytes is the size of a snapshot that the leader has just taken for members that lack the disk
	// for its log, or 0.
	SnapshotBytes int64 `json:"snapshot_bytes,omitempty"`
}

// Follower is what a leader has measured of another member.
type Follower struct {
	// CatchUp is how long it takes to store what is committed (see Rounds). New is true until it has
	// caught up with this leader once.
	CatchUp time.Duration `json:"catch_up,omitempty"`
	New     bool          `json:"new,omitempty"`
	// Silence is the time since it last answered.
	Silence time.Duration `json:"silence,omitempty"`
}

// Leads reports whether the report is a leader's.
func (r *Report) Leads() bool { return r.Status.Role == engine.RoleLeader.String() }

// Replica judges a replica by its own status and by its leader's report, and returns its time to
// catch up too. Without a leader, nobody can tell whether it is behind.
func Replica(s *service.ReplicaStatus, leader *Report) (c service.Condition, catchUp time.Duration) {
	follows, behind := leader.Leads() && leader.Status.Node != s.Node, false
	if follows && s.Reachable {
		catchUp, behind = timeToCatchUp(s, leader)
	}
	switch {
	case !s.Reachable:
		c = service.Unreachable
	case s.Err != "":
		c = service.Stopped
	case s.Role == engine.RoleStopped.String():
		c = service.Starting
	case IsFull(s):
		c = service.DiskFull
	case strings.HasPrefix(s.Warning, engine.WarningDiskHangs), s.Disk.Hangs > 0:
		c = service.DiskHangs
	case follows && leader.Followers[s.Node].Silence > SilenceMax:
		c = service.CutOff
	case s.Impaired && (leader.Leads() || !lacksOnlyPeers(s)): // without a leader, that is the group's problem, on every engine
		c = service.Impaired
	case behind, follows && s.Era.Number < leader.Status.Era.Number: // it stores the new era's entries, but cannot execute them
		c = service.Behind
	case s.Machine.Capturing:
		c = service.Capturing
	case s.Machine.State == "slow", s.Machine.Skipping:
		c = service.MachineSlow
	case s.Machine.State != "running":
		c = service.MachineDown
	case s.Disk.Sync >= SlowSync:
		c = service.DiskSlow
	default:
		c = service.Fit
	}
	return c, catchUp
}

func lacksOnlyPeers(s *service.ReplicaStatus) bool {
	return strings.HasSuffix(s.Warning, engine.WarningNoQuorum)
}

// CommandsBehind returns how many commands a replica has yet to execute, to be where the most advanced one of "all" is.
// Unlike log positions, commands mean the same on every engine. The result is -1 if the numbers cannot be compared: a
// restore or a recovery makes them jump, which shows because each command takes a position.
func CommandsBehind(r *service.ReplicaStatus, all []service.ReplicaStatus) int64 {
	first := r
	for i := range all {
		if all[i].Applied > first.Applied {
			first = &all[i]
		}
	}
	if !r.Reachable || first.Number < r.Number || first.Number-r.Number > uint64(first.Applied-r.Applied) {
		return -1
	}
	return int64(first.Number - r.Number)
}

// IsFull reports whether a replica stores nothing for lack of disk.
func IsFull(s *service.ReplicaStatus) bool {
	return strings.HasPrefix(s.Warning, engine.WarningDiskFull)
}

// timeToCatchUp is how long a follower's log or its machine takes, whichever is more. Under more
// load than machines can execute, all are late, so the leader's own delay does not count.
func timeToCatchUp(s *service.ReplicaStatus, leader *Report) (took time.Duration, behind bool) {
	f, measured := leader.Followers[s.Node]
	switch {
	case s.Commit >= leader.Status.Commit:
		f = Follower{} // a new leader of an idle group may not know that
	case !measured && !s.Time.IsZero(): // by the times of the newest commands, which is too much just after a pause
		f.CatchUp = leader.Status.Time.Sub(s.Time)
	}
	took = max(0, f.CatchUp)
	if s.Machine.State == "running" || s.Machine.State == "slow" {
		took = max(took, s.Machine.CatchUp-leader.Status.Machine.CatchUp)
	}
	return took, f.New || took > CatchUpMax
}

// MayTakeOver reports whether a leader may offer its leadership to a replica. A slow disk is
// accepted if the leader is not fit either, because all disks of a cluster may be slow.
func MayTakeOver(replica, leader service.Condition) bool {
	return replica == service.Fit || replica == service.DiskSlow && leader != service.Fit
}

// Stores reports whether a replica acknowledges new entries at once, whatever its machine does.
func Stores(c service.Condition) bool { return c.Works() || c == service.MachineDown }

// Unready returns what keeps a replica from serving, as far as its own status tells.
func Unready(s *service.ReplicaStatus) (why []string) {
	own := *s
	switch own.Condition, _ = Replica(s, new(Report)); own.Condition {
	case service.Stopped, service.DiskHangs, service.DiskFull:
		why = append(why, "the replica "+describe(&own))
	}
	if s.Err == "" && s.Leader == "" {
		why = append(why, "no leader is known")
	}
	if s.Machine.State != "running" && !s.Machine.Skipping && !s.Machine.Capturing { // all replicas skip at once, and requests wait
		why = append(why, strings.TrimSuffix("the machine is "+s.Machine.State+": "+s.Machine.Err, ": "))
	}
	return why
}
