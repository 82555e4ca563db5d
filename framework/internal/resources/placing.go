package resources

import (
	"fmt"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
)

// This file keeps new replicas from nodes that lack the file descriptors or the memory for them.
// docs/performance/operations.md has the measurements.

// FilesOf is how many descriptors an idle replica needs at most: the files of its log, a connection
// to each other replica, and the pipes and sockets of a plugin.
func FilesOf(g service.GroupSpec) int {
	const logFiles, pluginFiles = 6, 7
	n := logFiles + max(0, g.Replicas-1)
	if strings.HasPrefix(g.Machine, "plugin:") || service.IsDeployed(g.Machine) {
		n += pluginFiles
	}
	return n
}

// filesReserve is the part of a limit that new replicas leave to clients, snapshots and logs that
// grow.
func filesReserve(limit int) int { return max(64, limit/4) }

// ForReplica returns nil if a node can take one more replica of a group, or reports no limit.
func ForReplica(info service.NodeInfo, g service.GroupSpec) error {
	if c := info.Copy; c != nil && c.Refused {
		return engine.ErrConflict.Because("group %q gets no new replica on node %s, which runs on %s: see 'diarchy status'", g.Name, info.Name, service.OldCopy)
	}
	for _, r := range info.Short {
		if r.Resource == service.Memory { // a replica there could not run its machine
			return engine.ErrNoRoom.Because("group %q gets no new replica where %s", g.Name, health.DescribeShortage(info.Name, r))
		}
	}
	f := info.Files
	if f.Limit == 0 || f.Used+FilesOf(g)+filesReserve(f.Limit) <= f.Limit {
		return nil
	}
	return engine.ErrTooLarge.Because("node %s has no room for a replica of group %q: it uses %d of its %d file descriptors, keeps %d in reserve, and the replica needs %d; "+
		"raise its limit (LimitNOFILE, ulimit -n) and restart it, or add a node", info.Name, g.Name, f.Used, f.Limit, filesReserve(f.Limit), FilesOf(g))
}

// LacksForSwitch returns what a node lacks to run a second engine of a group, or "". The reserve on its disk
// has room for one more snapshot, so it is enough that the node is not short.
func LacksForSwitch(info service.NodeInfo, g service.GroupSpec) string {
	if len(info.Short) > 0 {
		return "a new log and a snapshot need room, and " + health.DescribeShortage(info.Name, info.Short[0])
	}
	g.Machine = ""                                                                            // it runs already
	if f := info.Files; f.Limit != 0 && f.Used+FilesOf(g)+filesReserve(f.Limit)/2 > f.Limit { // the need is brief, so it may use half of the reserve
		return fmt.Sprintf("node %s uses %d of its %d file descriptors, which leaves too few for a second engine: raise its limit (LimitNOFILE, ulimit -n) and restart it",
			info.Name, f.Used, f.Limit)
	}
	return ""
}

// WithPlaced adds to a node's report the replicas that were placed on the node and that it had not
// started yet.
func WithPlaced(info service.NodeInfo, s *catalogue.State) service.NodeInfo {
	for _, g := range s.GroupsOn(info.ID) {
		if _, started := slices.BinarySearch(info.Groups, g.Name); !started {
			info.Files.Used += FilesOf(g.GroupSpec)
		}
	}
	return info
}
