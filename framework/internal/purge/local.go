package purge

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// The names of the steps. The first two are for the leader.
const (
	stepMark   = "mark"
	stepBegin  = "begin"
	stepList   = "list"
	stepTry    = "try"
	stepFinish = "finish"
)

// A step is what one node is asked to do. Nodes send it as JSON.
type step struct {
	Name string            `json:"name"`
	Mark replica.PurgeMark `json:"mark,omitzero"`
	// These are for stepFinish. Copies is what the node has listed.
	IsMember bool     `json:"is_member,omitempty"`
	Copies   []string `json:"copies,omitempty"`
}

// A reply has what its step returns.
type reply struct {
	Mark      replica.PurgeMark `json:"mark,omitzero"`
	Copies    []string          `json:"copies,omitempty"`
	Remains   []string          `json:"remains,omitempty"`
	IsWatched bool              `json:"is_watched,omitempty"`
	// These have the errors of replica.Purge.CheckDisk.
	NoDiskForFiles string `json:"no_disk_for_files,omitempty"`
	NoDiskForTrial string `json:"no_disk_for_trial,omitempty"`
}

// eraseWithin is how long the shared log may take to get empty.
const eraseWithin = 2 * time.Minute

// Serve takes a step for another node, and returns the reply.
func (p *Purger) Serve(ctx context.Context, group engine.UUID, request []byte) (any, error) {
	var s step
	if err := json.Unmarshal(request, &s); err != nil {
		return nil, engine.ErrInvalid.Because("the step of a purge: %s", err)
	}
	return p.take(ctx, group, s)
}

// take takes a step on this node.
func (p *Purger) take(ctx context.Context, group engine.UUID, s step) (r reply, err error) {
	switch s.Name {
	case stepList:
		return p.list(group)
	case stepFinish:
		return p.finish(ctx, group, s)
	}
	hosted := p.cfg.Replicas.Get(group)
	if hosted == nil {
		return r, engine.ErrNotLeader.Because("node %s has no replica of the group", p.cfg.Name)
	}
	g, err := hosted.Running()
	if err != nil {
		return r, err
	}
	switch r.Mark = s.Mark; s.Name {
	case stepTry:
		return r, g.Purge().Try(ctx)
	case stepMark:
		r.Mark, err = g.Purge().Mark(ctx)
	case stepBegin:
		r.Mark.Entry, err = g.Purge().Begin(ctx, s.Mark)
	default:
		return r, engine.ErrUnsupported.Because("node %s does not know the step %q of a purge", p.cfg.Name, s.Name)
	}
	r.Remains = g.Purge().Retained(r.Mark) // no later snapshot has more
	return r, err
}

func (p *Purger) list(group engine.UUID) (r reply, err error) {
	for _, path := range datadir.OldRecoveryArchives(p.cfg.Dir) {
		r.Remains = append(r.Remains, fmt.Sprintf("%s on node %s, which may be of this group: delete it yourself", path, p.cfg.Name))
	}
	if p.cfg.Replicas.Get(group) == nil && p.cfg.Dir.Has(group) {
		r.Remains = append(r.Remains, fmt.Sprintf("%s on node %s, a former member: delete it yourself", p.cfg.Dir.GroupPath(group), p.cfg.Name))
	}
	r.Copies, err = datadir.SetAsideReplicas(p.cfg.Dir, group)
	if g := p.cfg.Replicas.Live(group); g != nil && err == nil {
		var own []string
		own, err = g.Purge().Copies()
		r.Copies, r.IsWatched = append(r.Copies, own...), g.Purge().IsWatched()
		forFiles, forTrial := g.Purge().CheckDisk()
		r.NoDiskForFiles, r.NoDiskForTrial = messageOf(forFiles), messageOf(forTrial)
	}
	return r, err
}

func messageOf(err error) string {
	if err == nil {
		return ""
	}
	return engine.AsError(err).Message
}

// finish erases the shared log last, when no journal of the old era can write to it any more.
func (p *Purger) finish(ctx context.Context, group engine.UUID, s step) (r reply, _ error) {
	if hosted := p.cfg.Replicas.Get(group); hosted != nil && s.IsMember {
		g, err := hosted.Running()
		if err != nil {
			return r, err
		}
		unknown, err := g.Purge().Finish(ctx, s.Mark, s.Copies)
		if err != nil {
			return r, err
		}
		for _, path := range unknown {
			r.Remains = append(r.Remains, fmt.Sprintf("%s on node %s, which the replica does not use: delete it yourself", path, p.cfg.Name))
		}
	} else if hosted != nil || s.IsMember {
		return r, engine.ErrConflict.Because("its replica in %s was added or removed meanwhile", p.cfg.Dir.GroupPath(group))
	}
	left, err := datadir.RemoveSetAside(p.cfg.Dir, group, s.Copies)
	if err != nil {
		return r, fmt.Errorf("remove a replica that was set aside: %w", err)
	}
	if len(left) > 0 {
		return r, engine.ErrConflict.Because("%s was set aside after the purge began, and stays", left[0])
	}
	ctx, cancel := context.WithTimeout(ctx, eraseWithin)
	defer cancel()
	return r, p.cfg.SharedLog.Erase(ctx)
}
