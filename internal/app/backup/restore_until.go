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

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// A restore from the continuous backup lets a node play a group's log into an ordinary backup, and restores that as any
// other. So no group changes before the state is known to be whole.

// A PlayingCluster is a Cluster whose nodes play exports. A framework.Node implements it.
type PlayingCluster interface {
	Cluster
	Play(ctx context.Context, group string, export io.Reader, until service.Until, backup io.Writer) error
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
	player PlayingCluster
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
		if r.refused != nil {
			return r.out, r.refused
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
		if g.System { // its refusal must come before any change
			chosen = slices.Insert(chosen, 0, g)
		} else {
			chosen = append(chosen, g)
		}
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
	if s, err := r.GroupStatus(ctx, g.Name); err == nil && !slices.Contains(r.Replace, g.Name) { // before the log is played in vain
		at, err := r.lastCommand(ctx, g.Name)
		if err != nil {
			return failed(g.Name, err)
		}
		if wasRestored := at.History != replica.FirstHistory(s.ID); at.Number > 0 && (r.As != "" || !wasRestored) {
			return hasData(g.Name, at.Number)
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
	if out.Result == Restored && (r.Access == nil || *r.Access) {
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
	if plan, err = r.past.planFor(ctx, g); err != nil {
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
	case isUnloaded(g, info.Number) && plan.Least.Number == 0:
		err = fmt.Errorf("%w. After the loss of a cluster, name the lost one with --cluster", errUnloaded)
	default:
		err = checkArrival(plan, &info, r.AnyVersion, "Give the nodes the build of that time")
	}
	if err == nil && service.IsDeployed(info.Played.Machine) { // the nodes may have deleted it during a long play
		err = plan.WithProgram(ctx, info.Played.Machine, r.keeperFor(g.Name))
	}
	return plan, info, err
}

// checkArrival refuses a play that has ended too early, or in another state than the group's. The advice is for the latter.
func checkArrival(plan *archive.Plan, info *replica.BackupInfo, anyVersion bool, advice string) error {
	switch {
	case info.Number < plan.Least.Number:
		return fmt.Errorf("the play stops after command %d, at an entry from a clock that was ahead. "+
			"The log goes on, with earlier times, at least up to %s: --until %d", info.Number, plan.Least, plan.Least.Number)
	case info.Played.Differs != 0 && !anyVersion:
		return fmt.Errorf("the results differ from the group's by command %d; %s. %s, or accept the state with --any-version",
			info.Played.Differs, agreement(info.Played), advice)
	}
	return nil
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
	if info.Played.Builds == nil {
		return ""
	}
	for _, was := range plan.Executed {
		for _, now := range *info.Played.Builds {
			change := service.BuildChange{Was: was.Build, Now: now.Build}
			if was.Machine == now.Machine && was.After < info.Number && change.IsNewProgram() {
				return fmt.Sprintf("another build has executed the commands after %d, so the state may differ from the group's (%s)",
					was.After, change)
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
