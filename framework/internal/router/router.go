package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/gossip"
	"github.com/diarchy/diarchy/framework/internal/identity"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/survey"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/health"
	"golang.org/x/sync/singleflight"
)

// Config is what a Router needs of its node. framework.NodeConfig documents the settings.
type Config struct {
	ID          engine.NodeID
	ClientAddr  string
	Tick        time.Duration
	CallTimeout time.Duration
	LeaderWait  time.Duration

	Identity *identity.Identity
	Views    *view.Latest
	Gossip   *gossip.Listener
	Others   *peercalls.Nodes
	Replicas *supervisor.Supervisor
	Survey   *survey.Surveyor

	Running context.Context // ends when the node begins to close
	Changed *notify.Signal  // raised when the node's replicas, cluster or registration change
}

// A Router takes requests to the leaders of their groups. It is safe for concurrent use.
type Router struct {
	cfg Config

	hints    sync.Map           // UUID -> NodeID: the last known leader of a group that has no replica on this node
	searches singleflight.Group // callers that look for the same leader share one search

	remoteWaits remoteWaits
}

// New returns a Router.
func New(c Config) *Router { return &Router{cfg: c} }

// firstChoice returns the node that gets a request first, or "" if the leader must be searched.
// That is this node if it has a replica, which refuses a bad request before it is sent anywhere.
// Only a stream's batches, which the server has checked, go straight to a known leader: it would
// be costly to encode them for a follower that refuses them. They also pass by a replica that will
// not hear of a leader, because a refused command of a stream does not wait for one.
func (r *Router) firstChoice(t Target, stream bool) engine.NodeID {
	switch {
	case t.Local == nil:
	case !stream:
		return r.cfg.ID
	default:
		if id := t.Local.EngineStatus().Leader; id != "" || r.willHearLeader(t) {
			return cmp.Or(id, r.cfg.ID)
		}
	}
	if id := r.leaderHint(t.Info.ID); id != r.cfg.ID {
		return id
	}
	return ""
}

// ForgetDestroyed removes the hints for groups that do not exist any more.
func (r *Router) ForgetDestroyed(v *view.View) {
	r.hints.Range(func(id, _ any) bool {
		if v.ByID[id.(engine.UUID)] == nil {
			r.hints.Delete(id)
		}
		return true
	})
}

// updateHint forgets a node that has refused a request, and notes the leader that it has named.
func (r *Router) updateHint(t Target, asked engine.NodeID, err error) {
	r.hints.CompareAndDelete(t.Info.ID, asked)
	var e *engine.Error
	if errors.As(err, &e) && e.Code == engine.CodeNotLeader && e.Leader != "" && e.Leader != asked {
		r.hints.Store(t.Info.ID, e.Leader)
	}
}

// nextLeader returns the leader that is known after a node has refused a request, or "" if no other
// one is known. It does not wait.
func (r *Router) nextLeader(t Target, asked engine.NodeID, refusal error) engine.NodeID {
	var id engine.NodeID
	if asked == r.cfg.ID { // the engine may be calling, so it is not asked for its status
		id = engine.AsError(refusal).Leader
	} else {
		r.updateHint(t, asked, refusal)
		id = r.firstChoice(t, true)
	}
	if id == asked {
		return ""
	}
	return id
}

func (r *Router) leaderHint(id engine.UUID) engine.NodeID {
	if h, ok := r.hints.Load(id); ok {
		return h.(engine.NodeID)
	}
	return ""
}

// leader returns the node that leads a group, and waits while the group has no leader. The
// parameter "asked" is the node on which the last attempt failed: it is returned again only
// after the given pause. After that pause, or a short one if it is 0, this function does not rely
// on the local replica alone. It also asks the group's other nodes who leads, because a replica
// whose disk is full or hangs does not hear of a new leader.
func (r *Router) leader(ctx context.Context, t *Target, asked engine.NodeID, pause time.Duration) (engine.NodeID, error) {
	if pause == 0 {
		asked, pause = "", r.cfg.Tick/16
	}
	timer := time.NewTimer(pause)
	defer timer.Stop()
	var search <-chan singleflight.Result
	for {
		changed, id, err := r.knownLeader(ctx, t)
		if err != nil || id != "" && id != asked {
			return id, err
		}
		select {
		case <-changed:
		case found := <-search:
			if id := found.Val.(engine.NodeID); id != "" {
				return id, nil
			}
			search = nil
		case <-timer.C:
			asked = ""
			if search == nil && t.Local != nil {
				search = r.searchLeader(t.Info, true)
			}
			timer.Reset(r.cfg.Tick / 4)
		case <-r.cfg.Running.Done():
			return "", engine.ErrStopped
		case <-ctx.Done():
			return "", engine.ErrNotLeader.Because("group %q has no leader now; retry", t.Info.Name)
		}
	}
}

// knownLeader returns the leader if it is known now. If not, the caller can wait for the
// channel "changed". It is closed when the status of the local replica changes or, if none
// runs, when this node's replicas change. ErrGroupDown means that waiting will not help.
func (r *Router) knownLeader(ctx context.Context, t *Target) (changed <-chan struct{}, id engine.NodeID, err error) {
	if t.Local == nil { // the replica may have started in the meantime
		changed = r.cfg.Changed.Wait()
		*t = r.targetOf(t.Info)
	}
	if t.Local != nil {
		changed = t.Local.Changed()
		if id := t.Local.EngineStatus().Leader; id != "" {
			return changed, id, nil
		}
	}
	if r.willHearLeader(*t) {
		return changed, "", nil
	}
	if id := r.leaderHint(t.Info.ID); id != "" && id != r.cfg.ID {
		return changed, id, nil
	}
	id, err = r.findLeader(ctx, t.Info)
	return changed, id, err
}

// willHearLeader reports whether this node's replica will hear of a new leader. For that, the
// replica must run without an error and be a member of the group.
func (r *Router) willHearLeader(t Target) bool {
	if t.Local == nil {
		return false
	}
	s := t.Local.EngineStatus()
	_, member := s.Membership.Find(r.cfg.ID)
	return member && s.Err == nil
}

// findLeader asks the nodes of a group and waits for the result.
func (r *Router) findLeader(ctx context.Context, info *service.GroupInfo) (engine.NodeID, error) {
	select {
	case found := <-r.searchLeader(info, false):
		return found.Val.(engine.NodeID), found.Err
	case <-ctx.Done():
		return "", nil
	}
}

// searchLeader asks the nodes of a group for its leader, and returns at once. Concurrent
// callers share one search. The result is the leader's id, or "" if none was found or if this
// node leads. An id that was found is also stored for leaderHint.
//
// If the parameter "confirmed" is false, the search ends when a majority has responded and one
// of these nodes names a leader. Every majority has a node that knows the newest term, so the
// search need not wait for a silent leader.
//
// If "confirmed" is true, the search ends when a node reports that it is the leader itself. The
// responses of other nodes do not count, because they may still follow a leader that is gone.
func (r *Router) searchLeader(info *service.GroupInfo, confirmed bool) <-chan singleflight.Result {
	leader := func(said health.Reports) engine.NodeID {
		var newest service.ReplicaStatus
		for _, rep := range said {
			s := rep.Status
			if s.Leader != "" && (!confirmed || s.Leader == s.Node) && (newest.Leader == "" || s.Term > newest.Term) {
				newest = s
			}
		}
		return newest.Leader
	}
	return r.searches.DoChan(fmt.Sprintf("%s, confirmed %t", info.ID, confirmed), func() (any, error) {
		s := r.cfg.Views.Get().State
		active := s.On(catalogue.Active, info.Placed) // a standby that is away must not hold the search up
		said := r.cfg.Survey.AskReplicasUntil(r.cfg.Running, info.ID, info.Placed, func(said health.Reports) bool {
			answered := s.On(catalogue.Active, slices.Collect(maps.Keys(said)))
			return (confirmed || len(answered) > len(active)/2) && leader(said) != ""
		})
		if err := r.allDown(info, said); err != nil {
			return engine.NodeID(""), err
		}
		id := leader(said)
		if id == "" || id == r.cfg.ID {
			return engine.NodeID(""), nil
		}
		r.hints.Store(info.ID, id)
		return id, nil
	})
}
