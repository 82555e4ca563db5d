package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/node/catalogue"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// This file finds the archive of a cluster in a store, and the groups that the cluster had at a moment.

// A Moment is a point in the past of a cluster. A number is one of a single group.
type Moment struct {
	archive.Archive
	Until service.Until
}

// past is the catalogue at a moment.
type past struct {
	Moment
	groups []service.GroupInfo // the system group first
	access []service.Grant
	// The plan, played up to the field "played", gives the catalogue.
	plan   *archive.Plan
	played service.Until
	// endsAt is the time of the catalogue's last entry if its archive may end before the moment, and otherwise 0.
	endsAt int64
}

// recall returns the catalogue. If its archive has a hole, and only the named groups are wanted, that may be the one
// from before the hole: their own archives may be whole.
func (m Moment) recall(ctx context.Context, only ...string) (*past, error) {
	p, err := m.playCatalogue(ctx, service.Until{Time: m.Until.Time})
	for _, plain := range []error{ErrNoKey, ErrWrongKey} {
		if errors.Is(err, plain) {
			return nil, plain
		}
	}
	if errors.Is(err, archive.ErrAmbiguous) || err == nil && len(only) > 0 {
		if implied := m.impliedCatalogue(ctx, p, only); implied != nil {
			return implied, nil
		}
	}
	u, unreachable := errors.AsType[*archive.Unreachable](err)
	if !unreachable {
		return p, err
	}
	if u.Reach != nil && len(only) > 0 {
		if p, err := m.playCatalogue(ctx, service.Until{Number: &u.Reach.Number}); err == nil && p.isSureOf(ctx, only) {
			return p, nil
		}
	}
	return nil, explainCatalogue(u)
}

// isSureOf reports whether the names mean the same groups at any later time: the archive has no others of these names.
func (p *past) isSureOf(ctx context.Context, names []string) bool {
	lines, err := p.Lines(ctx)
	for _, name := range names {
		i := slices.IndexFunc(p.groups, func(g service.GroupInfo) bool { return g.Name == name && !g.System })
		if i < 0 || slices.ContainsFunc(lines, func(l archive.Line) bool { return l.Name == name && l.ID != p.groups[i].ID }) {
			return false
		}
	}
	return err == nil
}

// playCatalogue plays it here. It seldom changes, so the end of its archive stands for any later time.
func (m Moment) playCatalogue(ctx context.Context, until service.Until) (*past, error) {
	plan, err := m.Plan(ctx, catalogue.SystemGroupID(m.Cluster), until)
	toEnd := until == service.Until{}
	if u, ok := errors.AsType[*archive.Unreachable](err); ok && u.ToEnd != nil {
		plan, toEnd, err = u.ToEnd, true, nil
	}
	p := &past{Moment: m, plan: plan, played: until}
	var backup []byte
	if err == nil {
		backup, err = p.backup(ctx, nil)
	}
	if err != nil {
		return nil, fmt.Errorf("read the list of groups: %w", err)
	}
	c, err := readCatalogue(bytes.NewReader(backup))
	if err != nil {
		return nil, err
	}
	p.access = c.Access
	if toEnd {
		p.endsAt = plan.End.Time
	}
	for _, g := range c.Groups {
		if g.System {
			p.groups = slices.Insert(p.groups, 0, g.GroupInfo)
		} else if !IsScratch(g.Name) {
			p.groups = append(p.groups, g.GroupInfo)
		}
	}
	if len(p.groups) == 0 {
		return nil, fmt.Errorf("%w at %s", errNoCluster, until)
	}
	return p, nil
}

var errNoCluster = errors.New("the cluster did not exist")

// backup returns one of the catalogue, without some grants.
func (p *past) backup(ctx context.Context, leftOut []string) ([]byte, error) {
	var backup bytes.Buffer
	err := stream(ctx, p.plan, func(export io.Reader) error {
		return replica.PlayToBackup(ctx, replica.PlaybackConfig{Machines: func(string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) { return withoutGrants{catalogue.New(nil), leftOut}, nil }, nil
		}}, export, p.played, &backup)
	})
	return backup.Bytes(), err
}

// unlisted returns a failure for each group that the catalogue lacks because its archive has lagged behind the group's.
func (p *past) unlisted(ctx context.Context) (outs []Outcome, _ error) {
	if p.endsAt == 0 {
		return nil, nil
	}
	active, err := p.ActiveAfter(ctx, p.endsAt+int64(runsOn))
	active = slices.DeleteFunc(active, func(a engine.GroupIdentity) bool { return IsScratch(a.Name) || p.has(a) })
	if len(active) > 0 {
		for _, other := range (Moment{Archive: p.Archive}).catalogues(ctx) {
			if other.plan.Incarnation == p.plan.Incarnation && other.plan.Tag() != p.plan.Tag() { // the other side of a fork
				active = slices.DeleteFunc(active, other.has)
			}
		}
	}
	for _, a := range active {
		outs = append(outs, failed(a.Name, fmt.Errorf("a group of this name was created after %s, "+
			"where the archive of the list of groups ends, so it cannot be restored. A scheduled backup may have it",
			service.Until{Time: p.endsAt})))
	}
	return outs, err
}

// runsOn bounds how long a destroyed group seems to live: it runs until its nodes hear of it, and its clock is not the catalogue's.
const runsOn = time.Minute

// explainCatalogue names a time, because the number of the catalogue's command is of no use to an operator.
func explainCatalogue(u *archive.Unreachable) error {
	if u.Reach == nil {
		return fmt.Errorf("read the list of groups: %w", u.Why)
	}
	return fmt.Errorf("read the list of groups: %w. It can be read up to --until %s", u.Why, service.Until{Time: max(u.Reach.Time-1, 1)})
}

// stream passes a plan's export to a function. If the plan cannot be read, that is the error.
func stream(ctx context.Context, plan *archive.Plan, use func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r, w := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := plan.Export(ctx, w)
		written <- err
		w.CloseWithError(err)
	}()
	err := use(r)
	cancel()
	_ = r.Close() // never fails
	failure := <-written
	_, lost := errors.AsType[*archive.Unreachable](failure)
	if _, unread := errors.AsType[*archive.Unread](failure); lost || unread {
		return failure
	}
	return err
}

// find returns a group of the moment. Without a time, it may be one that was destroyed.
func (p *past) find(ctx context.Context, name string) (service.GroupInfo, error) {
	g, err := p.findByName(ctx, name)
	if err != nil {
		return g, err
	}
	wanted, err := p.wantedLines(ctx, name)
	if len(wanted) > 0 && !slices.ContainsFunc(wanted, func(l archive.Line) bool { return l.ID == g.ID }) {
		return g, fmt.Errorf("the line %s is of another group that had the name %q: name a time at which that one existed, "+
			"from 'diarchy backup list'", wanted[0].Tag(), name)
	}
	return g, err
}

func (p *past) findByName(ctx context.Context, name string) (g service.GroupInfo, err error) {
	named := func(g service.GroupInfo) bool { return g.Name == name }
	if i := slices.IndexFunc(p.groups, named); i >= 0 {
		return p.groups[i], nil
	} else if p.Until.Time != 0 {
		return g, fmt.Errorf("the cluster had no group %q at %s: 'diarchy backup list' shows its groups", name, p.Until)
	}
	id, ran, err := p.Last(ctx, name)
	if err != nil {
		return g, err
	}
	for _, back := range []time.Duration{0, time.Second, runsOn} {
		then, err := Moment{p.Archive, service.Until{Time: max(ran-int64(back), 1)}}.recall(ctx)
		if errors.Is(err, errNoCluster) {
			break
		} else if err != nil {
			return g, err
		}
		if i := slices.IndexFunc(then.groups, func(g service.GroupInfo) bool { return g.ID == id }); i >= 0 {
			return then.groups[i], nil
		}
	}
	return g, fmt.Errorf("the list of groups lacks %q at the end of its log: name a time at which it existed, from 'diarchy backup list'. "+
		"If it is from the other side of a fork, name its --line", name)
}

// hasLostName reports whether the number of a command would be one of another group.
func (m Moment) hasLostName(ctx context.Context, group engine.UUID, name string) bool {
	now, err := Moment{Archive: m.Archive}.recall(ctx)
	if err != nil {
		return false
	}
	g, err := now.find(ctx, name)
	return err == nil && g.ID != group
}

// PlanOf returns the way to a group's state at the moment.
func (m Moment) PlanOf(ctx context.Context, group string) (*archive.Plan, error) {
	p, err := m.recall(ctx, group)
	if err != nil {
		return nil, err
	}
	g, err := p.find(ctx, group)
	if err != nil {
		return nil, err
	}
	return m.planFor(ctx, g)
}

// planFor gets a group as the catalogue had it at the moment. That knows of a recovery even if the recovered group has
// stored nothing, while its old replicas run on.
func (m Moment) planFor(ctx context.Context, g service.GroupInfo) (*archive.Plan, error) {
	plan, err := m.Plan(ctx, g.ID, m.Until)
	if err == nil && m.Until.Time != 0 && precedes(plan.Incarnation, g.Incarnation) && !slices.Contains(m.Wanted, plan.Tag()) {
		return nil, fmt.Errorf("the group had been recovered by then, and the continuous backup has that time only from its old replicas: "+
			"see 'diarchy backup list', or take theirs with --line %s", plan.Tag())
	}
	return plan, err
}

// precedes reports whether fewer recoveries have led to one incarnation than to another.
func precedes(incarnation, other uint32) bool { return incarnation < catalogue.LeastRival(other) }

// Choose returns one of the archives in a store: the named cluster's, or else the only one with data. It returns false if there is none.
func Choose(ctx context.Context, s archive.Store, cluster string) (_ archive.Archive, found bool, _ error) {
	all, err := archive.All(ctx, s)
	if err != nil || len(all) == 0 {
		return archive.Archive{}, false, err
	}
	var ids []string
	var fitting []archive.Archive
	for _, a := range all {
		fits := a.Cluster.String() == cluster || cluster == "" && len(all) == 1
		if cluster == "" && !fits { // a new cluster in the place of a lost one has none
			if fits, err = a.HasData(ctx); err != nil {
				return a, true, err
			}
		}
		if ids = append(ids, a.Cluster.String()); fits {
			fitting = append(fitting, a)
		}
	}
	if cluster != "" && len(fitting) == 0 {
		return archive.Archive{}, true, fmt.Errorf("it has no continuous backup of the cluster %q, only of %s", cluster, strings.Join(ids, ", "))
	} else if len(fitting) != 1 {
		return archive.Archive{}, true, fmt.Errorf("it has continuous backups of the clusters %s: choose one with --cluster; 'diarchy backup list' shows their times", strings.Join(ids, ", "))
	}
	return fitting[0], true, nil
}

// ArchiveOf returns the archive of a running cluster in a store.
func ArchiveOf(ctx context.Context, s archive.Store, c Cluster) (archive.Archive, error) {
	groups, err := c.Groups(ctx)
	if err != nil {
		return archive.Archive{}, err
	}
	all, err := archive.All(ctx, s)
	for _, a := range all {
		if slices.ContainsFunc(groups, func(g service.GroupInfo) bool { return g.ID == catalogue.SystemGroupID(a.Cluster) }) {
			return a, nil
		}
	}
	return archive.Archive{}, cmp.Or(err, errors.New("it has no continuous backup of this cluster"))
}
