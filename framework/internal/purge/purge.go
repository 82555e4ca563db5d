package purge

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/internal/datadir"
	"github.com/diarchy/diarchy/framework/internal/metadata"
	"github.com/diarchy/diarchy/framework/internal/peer"
	"github.com/diarchy/diarchy/framework/internal/peercalls"
	"github.com/diarchy/diarchy/framework/internal/router"
	"github.com/diarchy/diarchy/framework/internal/supervisor"
	"github.com/diarchy/diarchy/framework/internal/survey"
	"github.com/diarchy/diarchy/framework/internal/view"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/protocol/kvwatch"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

// Config is what a Purger needs of its node.
type Config struct {
	// These are the fields of framework.NodeConfig with the same names.
	ID          engine.NodeID
	Name        string
	CallTimeout time.Duration

	// Obstacles returns what stands in the way of a new era. NewEra returns when one with the same settings is finished.
	Obstacles   func(context.Context, *service.GroupStatus) []string
	NewEra      func(context.Context, *service.GroupStatus) error
	CheckStates func(ctx context.Context, group string) (service.StateReport, error)

	Dir       *datadir.Dir
	SharedLog *sharedlog.Log
	Views     *view.Latest
	Others    *peercalls.Nodes
	Replicas  *supervisor.Supervisor
	Survey    *survey.Surveyor
	Router    *router.Router
	Catalogue *metadata.Client
	Log       *slog.Logger
}

// A Purger runs purges, and takes this node's steps in those of other nodes. It is safe for concurrent use.
type Purger struct{ cfg Config }

// New returns a Purger.
func New(c Config) *Purger { return &Purger{c} }

const (
	// planWithin limits the first step, which changes nothing.
	planWithin = time.Minute
	// resultGrace is the least time from the mark until results are dropped, for clients that are fetching one.
	resultGrace = 2 * time.Second
	// watchGrace replaces resultGrace if the group is watched. An idle watch passes the changes of other keys only
	// when it reports progress. If those were dropped earlier, it would end as if it had missed some.
	watchGrace = kvwatch.ProgressEvery + 3*time.Second
)

// outOfReach is in every report.
const outOfReach = "backups, exports and the nodes' log output; the disks of nodes that have left the cluster; freed disk blocks"

// A run is one purge.
type run struct {
	*Purger
	target router.Target
	status service.GroupStatus
	mark   replica.PurgeMark
	grace  time.Duration // resultGrace or watchGrace
	// copies has an entry for each node that has answered.
	copies map[engine.NodeID][]string
	// retained is what the leader has reported last, and remains what the nodes have.
	retained, remains []string
	report            service.PurgeReport
}

// Purge purges a group. After ErrMaybe it is incomplete, and has to be repeated. After any other error it has deleted nothing.
func (p *Purger) Purge(ctx context.Context, group string, isDryRun bool) (service.PurgeReport, error) {
	r := &run{Purger: p, grace: resultGrace, copies: map[engine.NodeID][]string{}}
	err := r.plan(ctx, group)
	switch {
	case err != nil:
		return service.PurgeReport{}, p.cfg.Router.ClientError(err)
	case isDryRun:
	case len(r.report.Obstacles) > 0:
		return service.PurgeReport{}, refusal(group, strings.Join(r.report.Obstacles, "; "))
	default:
		if err := r.verify(ctx); err != nil {
			return service.PurgeReport{}, refusal(group, reason(err))
		}
		if err := r.carryOut(ctx); err != nil {
			p.cfg.Log.Warn("the purge is incomplete", "group", group, "err", err)
			return service.PurgeReport{}, engine.ErrMaybe.Because("the purge of group %q is incomplete, so deleted data may remain until it is repeated: %s", group, reason(err))
		}
		p.cfg.Log.Info("the group is purged", "group", group, "through", r.mark.Point.Number, "copies", r.report.Copies)
	}
	r.report.Remains = slices.Concat(r.retained, r.remains, []string{outOfReach})
	return r.report, nil
}

func refusal(group, why string) error {
	return engine.ErrConflict.Because("group %q cannot be purged now, and nothing was deleted: %s", group, why)
}

func reason(err error) string { return service.ValidText(err.Error()) }

func (r *run) nameOf(id engine.NodeID) string { return r.cfg.Views.Get().State.NameOf(id) }

// plan finds the obstacles. Without any, it marks the state and lists the copies.
func (r *run) plan(ctx context.Context, group string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, planWithin)
	defer cancel()
	r.cfg.Catalogue.Renew(ctx)
	if r.target, err = r.cfg.Catalogue.Resolve(ctx, group); err != nil {
		return err
	}
	if r.target.Info.System {
		return engine.ErrInvalid.Because("the system group cannot be purged")
	}
	if r.report.Obstacles = r.obstacles(ctx); len(r.report.Obstacles) > 0 {
		return nil
	}
	if err := r.askLeader(ctx, stepMark); err != nil {
		return err
	}
	r.report.Number = r.mark.Point.Number
	r.listCopies(ctx)
	return nil
}

// obstacles renews the status. It gives the era of an interrupted purge some time to finish.
func (r *run) obstacles(ctx context.Context) []string {
	id := r.target.Info.ID
	waiting, cancel := context.WithTimeout(ctx, planWithin/3)
	defer cancel()
	r.cfg.Catalogue.Await(waiting, func(v *view.View) bool { g := v.ByID[id]; return g == nil || g.Switch == nil || !g.Switch.Purge })
	v := r.cfg.Views.Get()
	if err := v.NeedsLevel("a purge", level.Purges); err != nil {
		return []string{engine.AsError(err).Message}
	}
	if v.ByID[id] == nil {
		return []string{"the group was destroyed"}
	}
	r.status = r.cfg.Survey.GroupStatus(ctx, &v.ByID[id].GroupInfo)
	all := r.cfg.Obstacles(ctx, &r.status)
	if slices.ContainsFunc(r.status.Replicas, func(s service.ReplicaStatus) bool { return s.Machine.Trial != nil || s.Machine.Upgrade != nil }) {
		all = append(all, "its state machine is being upgraded")
	}
	return all
}

// listCopies asks all nodes at once, because any may have been a member.
func (r *run) listCopies(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.cfg.CallTimeout)
	defer cancel()
	nodes := r.cfg.Views.Get().State.Nodes
	replies, errs := make([]reply, len(nodes)), make([]error, len(nodes))
	var asking sync.WaitGroup
	for i, n := range nodes {
		asking.Go(func() { replies[i], errs[i] = r.ask(ctx, n.ID, step{Name: stepList}) })
	}
	asking.Wait()
	var members []reply
	for i, n := range nodes {
		if slices.Contains(r.status.Placed, n.ID) {
			members = append(members, replies[i])
		}
		switch {
		case errs[i] == nil:
			r.copies[n.ID], r.remains = replies[i].Copies, append(r.remains, replies[i].Remains...)
			for _, path := range replies[i].Copies {
				r.report.Copies = append(r.report.Copies, n.Name+": "+path)
			}
			if replies[i].IsWatched {
				r.grace = watchGrace
			}
		case slices.Contains(r.status.Placed, n.ID):
			r.report.Obstacles = append(r.report.Obstacles, fmt.Sprintf("node %s cannot list its files: %s", n.Name, reason(errs[i])))
		default:
			r.missOut(n.ID, errs[i])
		}
	}
	r.report.Obstacles = append(r.report.Obstacles, diskObstacles(members)...)
}

// diskObstacles takes the members' replies to stepList.
func diskObstacles(members []reply) (all []string) {
	for _, m := range members {
		if m.NoDiskForFiles != "" {
			all = append(all, m.NoDiskForFiles)
		}
	}
	if len(all) == 0 && len(members) > 0 && !slices.ContainsFunc(members, func(m reply) bool { return m.NoDiskForTrial == "" }) {
		return []string{"no member can load the state in a trial: " + members[0].NoDiskForTrial}
	}
	return all
}

// missOut is for a node that is no member.
func (r *run) missOut(id engine.NodeID, err error) {
	r.remains = append(r.remains, fmt.Sprintf("node %s, if it has ever been a member, because it was not purged: %s", r.nameOf(id), reason(err)))
}

// verify makes sure that the present state can stand alone.
func (r *run) verify(ctx context.Context) error {
	marked := time.Now()
	checked, err := r.cfg.CheckStates(ctx, r.status.Name)
	if err != nil && !errors.Is(err, engine.ErrUnsupported) {
		return fmt.Errorf("check the replicas' states: %w", err)
	}
	for _, c := range checked.Replicas {
		if c.Outcome == service.StateDiffers || c.Outcome == service.StateDamaged {
			return fmt.Errorf("a check of the state on %s says %q: see 'diarchy group status %s'", c.Name, c.Outcome, r.status.Name)
		}
	}
	for _, id := range r.members() {
		if _, err = r.ask(ctx, id, step{Name: stepTry}); err == nil {
			notify.Sleep(ctx, r.grace-time.Since(marked))
			if ctx.Err() != nil {
				return errors.New("the time limit has passed during its checks")
			}
			return nil
		}
		if err = fmt.Errorf("its state was not loaded in a trial on %s: %w", r.nameOf(id), err); !errors.Is(err, engine.ErrNoRoom) {
			break
		}
	}
	return err
}

// members has the leader last, so that its leadership moves at most once.
func (r *run) members() []engine.NodeID {
	all := slices.DeleteFunc(slices.Clone(r.status.Placed), func(id engine.NodeID) bool { return id == r.status.Leader })
	return append(all, r.status.Leader)
}

func (r *run) carryOut(ctx context.Context) error {
	if err := r.askLeader(ctx, stepBegin); err != nil {
		return err
	}
	members := r.status.Placed
	if err := r.replaceLog(ctx, members); err != nil {
		return err
	}
	for _, id := range r.members() {
		if err := r.finishOn(ctx, id, true); err != nil {
			return fmt.Errorf("on node %s: %w", r.nameOf(id), err)
		}
		r.report.Nodes = append(r.report.Nodes, r.nameOf(id))
	}
	slices.Sort(r.report.Nodes)
	for _, id := range slices.Sorted(maps.Keys(r.copies)) {
		if slices.Contains(members, id) {
			continue
		}
		if err := r.finishOn(ctx, id, false); err != nil {
			r.missOut(id, err)
		}
	}
	return r.checkHistory(ctx)
}

// replaceLog returns when the group has an era that begins after the purge's entry. The first one may not: NewEra joins
// that of another purge, which can have ended the old log already.
func (r *run) replaceLog(ctx context.Context, members []engine.NodeID) error {
	for range 2 {
		if obstacles := r.obstacles(ctx); len(obstacles) > 0 {
			return errors.New(strings.Join(obstacles, "; "))
		}
		if !slices.Equal(members, r.status.Placed) {
			return errors.New("its members have changed")
		}
		if err := r.cfg.NewEra(ctx, &r.status); err != nil {
			return fmt.Errorf("replace the log: %w", err)
		}
		if g := r.cfg.Views.Get().ByID[r.target.Info.ID]; g != nil && g.Era.Base >= r.mark.Entry {
			return nil
		}
	}
	return errors.New("another purge is in progress")
}

func (r *run) finishOn(ctx context.Context, id engine.NodeID, isMember bool) error {
	got, err := r.ask(ctx, id, step{Name: stepFinish, Mark: r.mark, IsMember: isMember, Copies: r.copies[id]})
	r.remains = append(r.remains, got.Remains...)
	return err
}

// checkHistory notices a restore that has brought old data back to members that were purged already.
func (r *run) checkHistory(ctx context.Context) error {
	began, retained := r.mark, r.retained
	err := r.askLeader(ctx, stepMark)
	if err == nil && r.mark.History != began.History {
		err = errors.New("the group was restored or recovered meanwhile")
	}
	r.mark, r.retained = began, retained
	return err
}

// askLeader takes over the leader's reply.
func (r *run) askLeader(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, 2*planWithin)
	defer cancel()
	s := step{Name: name, Mark: r.mark}
	got, err := router.ToLeader(ctx, r.cfg.Router, r.target,
		func(*replica.Group) (reply, error) { return r.take(ctx, r.target.Info.ID, s) },
		func(p *peer.Peer) (reply, error) { return r.call(ctx, p, s) })
	if err == nil {
		r.mark, r.retained = got.Mark, got.Remains
	}
	return err
}

func (r *run) ask(ctx context.Context, id engine.NodeID, s step) (got reply, err error) {
	if id == r.cfg.ID {
		return r.take(ctx, r.target.Info.ID, s)
	}
	err = r.cfg.Others.Await(ctx, id, func(ctx context.Context, p *peer.Peer) (err error) {
		got, err = r.call(ctx, p, s)
		return err
	})
	return got, err
}

func (r *run) call(ctx context.Context, p *peer.Peer, s step) (got reply, _ error) {
	request, err := json.Marshal(s)
	if err != nil {
		return got, err
	}
	m, err := p.Bulk.Purge(ctx, &peerpb.PurgeRequest{Group: r.target.Info.ID[:], Step: request})
	if err != nil {
		return got, p.CallError(err, false, false)
	}
	err = json.Unmarshal(m.GetReport(), &got)
	return got, err
}
