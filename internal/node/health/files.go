package health

import (
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

// This file judges the files of replicas: those that are gone, and those that may go.

// goneText is part of the error of a replica whose files are gone. It is the text of storage.ErrGone.
const goneText = "was deleted, replaced or unmounted while in use"

const (
	filesGone = "files-gone"
	lastCopy  = "last-copy-in-memory"

	explainFilesGone = "diarchy explain " + filesGone
)

func hasLostFiles(r *service.ReplicaStatus) bool {
	return r.Reachable && strings.Contains(r.Err, goneText)
}

// dataDirProblems are those of a node that has answered.
func dataDirProblems(node string, info *service.NodeInfo) []service.Problem {
	p := service.Problem{Severity: service.Warning, Node: node}
	switch {
	case strings.Contains(info.DataDirErr, goneText):
		p.Name, p.Command = filesGone, explainFilesGone
		p.Text = "node " + node + " stores nothing, because " + info.DataDirErr + ". A restart discards the state in its memory: " +
			"once every group has a leader or is saved, start it with an empty directory, and run 'diarchy node refill " + node + "'"
	case info.DataDirErr != "":
		p.Name, p.Command = "disk-fails", "diarchy explain disk-fails"
		p.Text = "node " + node + " cannot write to its data directory: " + info.DataDirErr + "; repair the disk"
	default:
		return nil
	}
	return []service.Problem{p}
}

// addFilesGone is for a replica that has stopped for that reason.
func (e *examination) addFilesGone(r *service.ReplicaStatus) {
	p := e.add(service.Warning, filesGone, r.Name, "replica %s has stopped, because %s", r.Name, r.Err)
	p.Command = explainFilesGone
	switch {
	case hasLastCopy(e.GroupStatus, r):
		p.Text += ". Do not restart its node yet"
	case e.hasFixedMembers():
		e.mentionRestore(p)
	case !strings.HasPrefix(r.Err, "the data directory "): // a new replica would have no directory either
		advise(p, "; '%s' replaces it with a new copy from the others", e.command("replace", r.Name, r.Name))
	}
}

// hasLastCopy reports whether a replica's memory may have commands that no disk has.
func hasLastCopy(gs *service.GroupStatus, r *service.ReplicaStatus) bool {
	return hasLostFiles(r) && needsLostFiles(gs)
}

// needsLostFiles reports whether the replicas that have lost their files cannot be replaced, because the others are no quorum.
func needsLostFiles(gs *service.GroupStatus) bool {
	lost, others := 0, 0
	for i := range gs.Replicas {
		switch r := &gs.Replicas[i]; {
		case hasLostFiles(r):
			lost++
		case isVoter(r) && answers(r):
			others++
		}
	}
	return lost > 0 && others < quorum(gs.Health.Voters)
}

// checkLastCopy comes after checkQuorum. A recovery, which that advises, stops the nodes, and so would destroy the last copy.
func (e *examination) checkLastCopy() {
	if !needsLostFiles(e.GroupStatus) {
		return
	}
	isAdviceToRecover := func(p service.Problem) bool {
		return p.Name == noLeader || p.Name == "quorum-lost" && !slices.ContainsFunc(e.Replicas, isAbsent)
	}
	p := e.addInstead(isAdviceToRecover, lastCopy, "the group has no quorum, and the last copy of its state may be in the memory of replicas whose files are gone. "+
		"Restart no node before you have saved each such group with 'diarchy group snapshot save GROUP FILE --stale --addr NODE'")
	p.Command = explainFilesGone
}

func isAbsent(r service.ReplicaStatus) bool { return !r.Reachable }

// IsReplaced reports whether a group has no use for the files of a replica that was removed from it in the given
// incarnation: it has its full number of voters without that node, and all of them have the state on their disks.
//
// A voter that has the members from after the removal has the log up to there, and so all that the replica has
// seen committed. A recovery may have given up commands that only the replica has.
func IsReplaced(node engine.NodeID, incarnation uint32, g *catalogue.Group, reports Reports) bool {
	members, settled := reports.Settled()
	_, isMember := members.Find(node)
	switch {
	case !settled, isMember, slices.Contains(g.Placed, node), g.Move != nil, members.Voters() < g.Replicas:
		return false
	case g.Incarnation != incarnation, g.Durability == "memory", g.Switch != nil:
		return false
	case g.System: // its record keeps a founder that has lost its catalogue from founding the group again
		return false
	}
	leader := reports.Best()
	return !slices.ContainsFunc(members.Members, func(m engine.Member) bool {
		r := reports[m.ID]
		c, _ := Replica(&r.Status, &leader)
		hasAll := c.Works() && r.Incarnation == incarnation && r.Membership.ID == members.ID && r.Status.Era.ID == g.Era.ID
		return m.Suffrage == engine.Voter && !hasAll
	})
}
