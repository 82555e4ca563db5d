package server

import (
	"net/http"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A machine's errors and output may quote any data of its group. So they are only for those who may
// read the whole group. This file removes them from the answers that others get too: probes, a
// group's status, and waiting for a command.

const leftOut = "left out, because it may contain users' data"

// mayReadAll reports whether the sender may read all data of a group; "" stands for all groups.
func (s sender) mayReadAll(group string) bool {
	n := need{reader, groupData}
	if group == "" {
		n.about = clusterData
	}
	_, err := s.check(n, group)
	return err == nil
}

// reasonsFor cuts off the groups' names and the causes in a probe's reasons, unless the request has the right to them. A
// reason has the form "[group NAME: ]STATE[: CAUSE]", and only a cause quotes machines or other nodes.
func (s *Server) reasonsFor(r *http.Request, reasons []string) []string {
	var who sender
	if s.guard.check(r) == nil {
		who = s.callers.sender(r)
	}
	var shown []string
	for _, reason := range reasons {
		if reason = who.reasonFor(reason); !slices.Contains(shown, reason) {
			shown = append(shown, reason)
		}
	}
	return shown
}

func (s sender) reasonFor(reason string) string {
	parts, group := strings.SplitN(reason, ": ", 3), ""
	kept := 1
	if name, ok := strings.CutPrefix(parts[0], "group "); ok && len(parts) > 1 && service.ValidName(name) == nil {
		group, kept = name, 2
	}
	switch {
	case group != "" && !s.mayLocate(group):
		return "a group is not ready (a token that may read shows which, and why)"
	case len(parts) <= kept || s.mayReadAll(group):
		return reason
	}
	return strings.Join(parts[:kept], ": ") + " (a token that may read shows why)"
}

// groupFor returns a group's status as the sender may see it.
func (s sender) groupFor(group string, st service.GroupStatus) service.GroupStatus {
	if s.mayReadAll(group) {
		return st
	}
	st.Replicas = each(st.Replicas, func(r service.ReplicaStatus) service.ReplicaStatus { return s.replicaFor(group, r) })
	leaveOut(&st.CalledOff)
	st.Problems, st.Health.Problems = slices.Clone(st.Problems), slices.Clone(st.Health.Problems)
	for i := range st.Problems {
		st.Problems[i] = "the text of a problem is " + leftOut
	}
	for i, p := range st.Health.Problems {
		st.Health.Problems[i].Text = p.Name + ": the text is " + leftOut
	}
	return st
}

// replicaFor returns a replica's status as the sender may see it.
func (s sender) replicaFor(group string, r service.ReplicaStatus) service.ReplicaStatus {
	if !s.mayReadAll(group) {
		r = withoutTexts(r)
		r.Consumers = nil // their topics may be keys
		leaveOut(&r.Usage.KeysCaller)
		leaveOut(&r.Err)
		leaveOut(&r.Era.NextErr)
		r.Leaderships = slices.Clone(r.Leaderships)
		for i := range r.Leaderships {
			leaveOut(&r.Leaderships[i].Why)
		}
	}
	return r
}

// errorFor returns an error about a group as the sender may see it.
func (s sender) errorFor(group string, err error) error {
	if err == nil {
		return nil
	}
	for _, plain := range []*engine.Error{engine.ErrMachineDown, engine.ErrGroupDown} {
		if e := *engine.AsError(err); e.Code == plain.Code && !s.mayReadAll(group) {
			e.Message = plain.Message
			return &e
		}
	}
	return err
}

// withoutTexts returns a replica's status without the texts that its machine has written.
func withoutTexts(r service.ReplicaStatus) service.ReplicaStatus {
	if r.LastSkip != nil {
		r.LastSkip = new(*r.LastSkip)
		leaveOut(&r.LastSkip.Exception)
	}
	leaveOut(&r.States.Damage)
	leaveOut(&r.States.Result.Finding)
	leaveOut(&r.States.Result.Err)
	if r.ArchiveLag != nil {
		r.ArchiveLag = new(*r.ArchiveLag)
		leaveOut(&r.ArchiveLag.Cause)
	}
	if r.ArchiveCheck != nil {
		r.ArchiveCheck = new(*r.ArchiveCheck)
		leaveOut(&r.ArchiveCheck.Fault)
	}
	m := &r.Machine
	leaveOut(&m.Err)
	leaveOut(&m.Lost)
	leaveOut(&m.Exception)
	leaveOut(&m.Timers.Failure)
	leaveOut(&m.NoticeFailure)
	if m.Upgrade != nil {
		m.Upgrade = new(*m.Upgrade)
		leaveOut(&m.Upgrade.Err)
	}
	if m.Kept != nil {
		m.Kept = new(*m.Kept)
		leaveOut(&m.Kept.Err)
	}
	if m.Halted != nil {
		m.Halted = new(*m.Halted)
		leaveOut(&m.Halted.Cause)
	}
	if m.SnapshotFailure != nil {
		m.SnapshotFailure = new(*m.SnapshotFailure)
		leaveOut(&m.SnapshotFailure.Cause)
	}
	return r
}

func leaveOut(text *string) {
	if *text != "" {
		*text = leftOut
	}
}
