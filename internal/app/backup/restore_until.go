package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/catalogue"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/replica"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/archive"
)

// A restore from the continuous backup lets a node play a group's log into an ordinary backup, and restores that as any
// other. So no group changes before the state is known to be whole.

// A PlayingCluster is a Cluster whose nodes play exports. A framework.Node implements it.
type PlayingCluster interface {
	Cluster
	service.Player
}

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
	_, state, err := replica.ReadBackup(bytes.NewReader(backup), catalogue.OpenedName, catalogue.SnapshotBytesMax)
	if err != nil {
		return nil, err
	}
	c, err := catalogue.Decode(state)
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
		return nil, fmt.Errorf("the cluster did not exist at %s", until)
	}
	return p, nil
}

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
	for _, a := range active {
		if !IsScratch(a.Name) && !slices.ContainsFunc(p.groups, func(g service.GroupInfo) bool { return g.ID == a.ID }) {
			outs = append(outs, failed(a.Name, fmt.Errorf("a group of this name was created after %s, where the archive of the list of groups ends, "+
				"so it cannot be restored. A scheduled backup may have it", service.Until{Time: p.endsAt})))
		}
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
func (p *past) find(ctx context.Context, name string) (g service.GroupInfo, err error) {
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
		if err != nil {
			return g, err
		}
		if i := slices.IndexFunc(then.groups, func(g service.GroupInfo) bool { return g.ID == id }); i >= 0 {
			return then.groups[i], nil
		}
	}
	return g, fmt.Errorf("the list of groups lacks %q at the end of its log: name a time at which it existed, from 'diarchy backup list'", name)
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
	return m.Plan(ctx, g.ID, m.Until)
}

// RestoreUntil is Restore for a moment of the continuous backup. Each group gets its own last command up to then.
func RestoreUntil(ctx context.Context, c PlayingCluster, m Moment, o RestoreOptions) ([]Outcome, error) {
	return withPast(ctx, c, m, o, func(r *rewinder, ctx context.Context, g service.GroupInfo) Outcome {
		out := r.restoreGroup(ctx, g)
		if o.As != "" && out.Result == Kept { // whoever looks at it would take it for the moment's state
			out.Result = Failed
		}
		return out
	})
}

// VerifyUntil lets a node play each group up to a moment, and loads the result as Verify does. For the latest moment, it
// also reads every object of the groups.
func VerifyUntil(ctx context.Context, c PlayingCluster, m Moment, o RestoreOptions) ([]Outcome, error) {
	return withPast(ctx, c, m, o, (*rewinder).verifyGroup)
}

// A rewinder is a restorer whose backups are played.
type rewinder struct {
	*restorer
	past   *past
	player service.Player
	file   *os.File // the backup of one group
}

func withPast(ctx context.Context, c PlayingCluster, m Moment, o RestoreOptions, each func(*rewinder, context.Context, service.GroupInfo) Outcome) ([]Outcome, error) {
	p, err := m.recall(ctx, o.Only...)
	if err != nil {
		return nil, err
	}
	r := &rewinder{restorer: &restorer{Cluster: c, RestoreOptions: o, groups: p.groups}, past: p, player: c}
	chosen, err := r.choose(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w; nothing was changed", err)
	}
	file, closeFiles, err := r.begin()
	if err != nil {
		return nil, err
	}
	defer closeFiles()
	r.file = file
	if len(o.Only) == 0 {
		unlisted, err := p.unlisted(ctx)
		if err != nil {
			return nil, fmt.Errorf("%w; nothing was changed", err)
		}
		for _, out := range unlisted {
			r.report(out)
		}
	}
	for _, g := range chosen {
		out := each(r, ctx, g)
		if ctx.Err() != nil {
			return r.out, context.Cause(ctx)
		}
		r.report(out)
	}
	return r.out, nil
}

func (r *rewinder) choose(ctx context.Context) (chosen []service.GroupInfo, _ error) {
	if len(r.Only) != 1 && (r.As != "" || r.past.Until.Number != nil) {
		return nil, errors.New("--as and the number of a command need exactly one --group")
	}
	if len(r.Only) == 0 {
		chosen = r.past.groups
	}
	for _, name := range r.Only {
		g, err := r.past.find(ctx, name)
		if err != nil {
			return nil, err
		}
		if g.System && (r.As != "" || r.past.Until.Number != nil) || r.As == service.SystemGroup {
			return nil, fmt.Errorf("the group %s is restored only as itself, and to a time", service.SystemGroup)
		}
		chosen = append(chosen, g)
	}
	for _, name := range r.Replace {
		if !slices.ContainsFunc(chosen, func(g service.GroupInfo) bool { return cmp.Or(r.As, g.Name) == name }) {
			return nil, fmt.Errorf("--confirm names %q, which is not among the groups to restore", name)
		}
	}
	if r.As != "" {
		return chosen, service.ValidName(r.As)
	}
	return chosen, nil
}

func (r *rewinder) restoreGroup(ctx context.Context, g service.GroupInfo) Outcome {
	if g.System {
		return r.restoreCatalogue(ctx)
	}
	name := g.Name
	g.Name = cmp.Or(r.As, name)
	if _, err := r.GroupStatus(ctx, g.Name); err == nil && !slices.Contains(r.Replace, g.Name) { // before the log is played in vain
		if number, err := r.lastCommand(ctx, g.Name); err != nil {
			return failed(g.Name, err)
		} else if number > 0 {
			return hasData(g.Name, number)
		}
	}
	plan, info, err := r.play(ctx, g)
	if u, ok := errors.AsType[*archive.Unreachable](err); ok && u.Reach != nil && r.past.hasLostName(ctx, g.ID, name) {
		err = fmt.Errorf("%w. Another group has its name now, so only a time reaches it: --until %s", u.Why, service.Until{Time: max(u.Reach.Time-1, 1)})
	}
	if err != nil {
		return failed(g.Name, err)
	}
	g.Machine = info.Played.Machine
	return arrived(r.restore(ctx, g, r.file), plan, &info)
}

// restoreCatalogue first fetches the programs with which the missing groups are created. A failure there shows when its group is restored.
func (r *rewinder) restoreCatalogue(ctx context.Context) Outcome {
	lines, err := r.past.Lines(ctx)
	for _, g := range r.groups {
		for _, l := range lines {
			if l.ID == g.ID && service.IsDeployed(g.Machine) && l.WithProgram(ctx, g.Machine, r.keeperFor(g.Name)) == nil {
				break
			}
		}
	}
	if err != nil {
		return failed(service.SystemGroup, err)
	}
	removed, err := r.past.removedSince(ctx)
	if err != nil {
		return failed(service.SystemGroup, fmt.Errorf("find the tokens that were removed since: %w", err))
	}
	backup, err := r.past.backup(ctx, removed.names)
	if err = cmp.Or(err, refill(r.file, bytes.NewReader(backup))); err != nil {
		return failed(service.SystemGroup, err)
	}
	out := r.restoreSystem(ctx, r.file)
	if out.Result == Restored {
		out.Why = joinSaid(out.Why, removed.String())
	}
	return out
}

// keeperFor returns a function that makes a bundle the one that the method "deploy" sends for a group.
func (r *rewinder) keeperFor(group string) func(programs.Bundle) error {
	return func(b programs.Bundle) error { return r.programs.add(group, b.Machine(), b.Reader()) }
}

// play fills the file with the backup of a group. The group's name is the one under which the nodes get its programs.
func (r *rewinder) play(ctx context.Context, g service.GroupInfo) (plan *archive.Plan, info replica.BackupInfo, err error) {
	if plan, err = r.past.Plan(ctx, g.ID, r.past.Until); err != nil {
		return nil, info, err
	}
	var refused error // it matters only if the play needs that program: an upgrade to it may have been called off
	err = plan.EachProgram(ctx, func(b programs.Bundle) error {
		g.Machine = b.Machine()
		err := r.keeperFor(g.Name)(b)
		if err == nil {
			refused = errors.Join(refused, r.retry(ctx, func() error { return r.deploy(ctx, g.Name, g.GroupSpec) }))
		}
		return err
	})
	if err == nil {
		err = r.retry(ctx, func() error {
			return stream(ctx, plan, func(export io.Reader) error {
				if err := refill(r.file, strings.NewReader("")); err != nil {
					return err
				}
				return r.player.Play(ctx, g.Name, export, r.past.Until, r.file)
			})
		})
	}
	if err != nil {
		return nil, info, errors.Join(refused, err)
	}
	if _, err = r.file.Seek(0, io.SeekStart); err == nil {
		info, err = replica.InspectBackup(r.file)
	}
	switch {
	case err != nil:
		err = fmt.Errorf("the state that the node has played: %w", err)
	case info.Played == nil:
		err = engine.ErrInternal.Because("the node has not said what it has played")
	case info.Number < plan.Least.Number:
		err = fmt.Errorf("the play stops after command %d, at an entry from a clock that was ahead. The log goes on, with earlier times, at least up to %s: --until %d", info.Number, plan.Least, plan.Least.Number)
	case info.Played.Differs != 0 && !r.AnyVersion:
		err = fmt.Errorf("the results differ from the group's by command %d; %s. Give the nodes the build of that time, or accept the state with --any-version", info.Played.Differs, agreement(info.Played))
	case service.IsDeployed(info.Played.Machine): // the nodes may have deleted it during a long play
		err = plan.WithProgram(ctx, info.Played.Machine, r.keeperFor(g.Name))
	}
	return plan, info, err
}

// compared names what the digests of a play have covered.
func compared(p *service.PlayReport) string {
	if p.StateCompared {
		return "digests"
	}
	return "answers"
}

func agreement(p *service.PlayReport) string {
	if p.Agreed == 0 {
		return fmt.Sprintf("no %s have agreed", compared(p))
	}
	return fmt.Sprintf("the %s agree up to command %d", compared(p), p.Agreed)
}

// otherBuild says if a play has executed commands with another program than the group did, and is otherwise "".
func otherBuild(plan *archive.Plan, info *replica.BackupInfo) string {
	for _, was := range plan.Executed {
		for _, now := range info.Played.Builds {
			change := service.BuildChange{Was: was.Build, Now: now.Build}
			if was.Machine == now.Machine && was.After < info.Number && change.IsNewProgram() {
				return fmt.Sprintf("another build has executed the commands after %d, so the state may differ from the group's (%s)", was.After, change)
			}
		}
	}
	return ""
}

// arrived adds to a success where the play has arrived.
func arrived(out Outcome, plan *archive.Plan, info *replica.BackupInfo) Outcome {
	if out.Result != Restored && out.Result != Verified {
		return out
	}
	out.Number, out.Played = info.Number, info.Played
	point, digests := fmt.Sprint("up to ", service.LogPoint{Number: info.Number, Time: info.Played.Time}), agreement(info.Played)
	if plan.IsLeft() {
		point += fmt.Sprintf(" of the line %s, which was not chosen", plan.Tag())
	}
	if p := info.Played; p.Differs != 0 {
		digests += fmt.Sprint(", and differ by command ", p.Differs)
	} else if p.Agreed == 0 {
		digests = "the log since the last state has no digests to compare"
	}
	out.Why = joinSaid(point, digests, otherBuild(plan, info), out.Why)
	return out
}

func joinSaid(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), "; ")
}

func (r *rewinder) verifyGroup(ctx context.Context, g service.GroupInfo) Outcome {
	out := Outcome{Name: g.Name, Result: Verified}
	if r.past.Until == (service.Until{}) {
		objects, err := r.past.Check(ctx, g.Name)
		if err != nil {
			return failed(g.Name, err)
		}
		out.Why = fmt.Sprintf("%d objects are whole", objects)
	}
	if g.System {
		return out // it has been played
	}
	plan, info, err := r.play(ctx, g)
	if err != nil {
		return failed(g.Name, err)
	}
	g.Machine = info.Played.Machine
	loaded := r.verify(ctx, g, r.file)
	if loaded.Result == Verified {
		loaded.Why = joinSaid(out.Why, loaded.Why)
	}
	return arrived(loaded, plan, &info)
}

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
