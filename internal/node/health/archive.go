package health

import (
	"cmp"
	"slices"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// archiveLagMax is also the threshold of the alert DiarchyArchiveLags.
const archiveLagMax = time.Minute

func (e *examination) checkArchive(leader *Report) {
	e.checkArchiveLag(leader)
	c := leader.Status.ArchiveCheck
	if c == nil {
		return
	}
	if c.Fault != "" {
		e.add(service.Warning, "archive-faulty", "", "the continuous backup is faulty: %s", c.Fault)
	}
	if c.Forked {
		p := e.add(service.Warning, "archive-forked", "", "the continuous backup has forked, because the cluster was reverted to an image "+
			"or a clone has written to the same destination; no backup is deleted until you select a timeline")
		p.Command = "diarchy backup list -c node.hcl"
	}
}

// checkArchiveLag believes the leader if that keeps a continuous backup, and otherwise the followers. The text has no
// figure, so that it is true of all groups that lag.
func (e *examination) checkArchiveLag(leader *Report) {
	lags := func(r service.ReplicaStatus) bool { return r.ArchiveLag != nil && r.ArchiveLag.For > archiveLagMax }
	var why string
	switch {
	case lags(leader.Status):
		why = cmp.Or(leader.Status.ArchiveLag.Cause, "the backup destination is slow, or a large snapshot is being uploaded")
	case leader.Leads() && leader.Status.ArchiveLag == nil && slices.ContainsFunc(e.Replicas, lags):
		why = "the leader's node keeps none; give all nodes the same backup block"
	default:
		return
	}
	e.add(service.Warning, "archive-lags", "", "the continuous backup lags by over a minute: %s", why)
}

// checkLoaded reports a group that a restore has created, and has not loaded. Its leader must have executed its log.
func (e *examination) checkLoaded(leader *Report) {
	if s := &leader.Status; e.group.RestoreFirst && leader.Leads() && s.Number == 0 && s.Applied >= s.Last {
		p := e.add(service.Warning, "awaits-restore", "", "a restore has created the group, which refuses commands until its data is loaded")
		mention(p, "; if that restore has failed, run it again, or delete the group with '%s'", e.command("destroy"))
	}
}
