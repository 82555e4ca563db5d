package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// RestoreOptions are the settings of Restore and Verify.
type RestoreOptions struct {
	Keys []age.Identity
	// TempDir gets a temporary file, as large as the largest group's archive.
	TempDir string
	// Only lists the groups to restore; nil means the whole cluster.
	Only []string
	// Replace lists groups that are restored even if they have data. Their leaders save that data first.
	Replace []string
	// AcceptLoss replaces a group's data even if it cannot be saved.
	AcceptLoss bool
	// Access and InheritAccess are those of service.RestoreOptions. The latter is for every group that the restore creates.
	Access        *bool
	InheritAccess bool
	// As is another name for the only group of RestoreUntil.
	As string
	// AnyVersion loads each group's data into the machine that the group runs, whichever version
	// wrote the data. RestoreUntil then also takes a state whose digests differ from the group's.
	AnyVersion bool
	// Sign, if set, gives the backup's deployed programs new signatures. It must check the old key, because whoever
	// could write to the backup may have put any program there.
	Sign func(programs.Head) (programs.Head, error)
	// LeaderWait limits how long to wait for the leader of a new group; default 1 minute.
	LeaderWait time.Duration
	// Done, if set, is called after each group.
	Done func(Outcome)
}

// Outcomes of restoring or verifying a group.
const (
	Restored = "restored"
	Verified = "verified"
	Skipped  = "skipped" // an earlier run has restored the group from this backup
	Kept     = "kept"    // the group has other data, and was not restored
	Failed   = "failed"
)

// Outcome says what became of one group.
type Outcome struct {
	Name   string `json:"name"`
	Result string `json:"result"`
	// Number is the number of the last command in the backup.
	Number uint64 `json:"number"`
	// Why explains the result. It may be empty.
	Why string `json:"why,omitempty"`
	// Replaced is the backup of the data that the restore has replaced, as NODE:PATH.
	Replaced string `json:"replaced,omitempty"`
	// Played is set for a state from the continuous backup.
	Played *service.PlayReport `json:"played,omitempty"`
}

// CheckOutcomes returns nil only if each group was verified, or restored from the backup, now or by an earlier run.
func CheckOutcomes(out []Outcome) error {
	count := map[string]int{}
	for _, g := range out {
		count[g.Result]++
	}
	var errs []error
	if n := count[Failed]; n > 0 {
		errs = append(errs, fmt.Errorf("%d of %d groups failed", n, len(out)))
	}
	if n := count[Kept]; n > 0 {
		errs = append(errs, fmt.Errorf("%d of %d groups have other data, and were not restored: "+
			"replace it with --confirm GROUP, or leave them out with --group", n, len(out)))
	}
	return errors.Join(errs...)
}

// Restore gives a cluster the groups of a backup. It first checks the whole file. Then it restores
// each group that is missing or has never executed a command. It keeps groups with data, even if
// they got the data during the call, and replaces only those in Replace. So after an interrupted
// call, a second call restores the remaining groups. A group that cannot be restored does not end
// the call: see the outcomes.
func Restore(ctx context.Context, c Cluster, file io.ReadSeeker, o RestoreOptions) ([]Outcome, error) {
	r := &restorer{Cluster: c, RestoreOptions: o}
	return r.run(ctx, file, r.restore)
}

type restorer struct {
	Cluster
	RestoreOptions
	out   []Outcome
	began time.Time
	// refused ends the restore: the cluster has refused the system group's backup, and needs the operator's decision.
	refused error
	// These are the backup's.
	groups   []service.GroupInfo
	saved    []GroupResult
	programs savedPrograms
}

// run checks the whole file, and then calls f for each chosen group in it, with the group's
// archive in a file.
func (r *restorer) run(ctx context.Context, file io.ReadSeeker, f func(context.Context, service.GroupInfo, *os.File) Outcome) ([]Outcome, error) {
	read := func(f func(service.GroupInfo, io.Reader) error, programs *savedPrograms) (*Summary, error) {
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return nil, fmt.Errorf("read the backup: %w", err)
		}
		return readWith(file, r.Keys, f, programs)
	}
	spool, closeSpools, err := r.begin()
	if err != nil {
		return nil, err
	}
	defer closeSpools()
	summary, err := read(nil, &r.programs)
	if err == nil {
		err = r.checkNames(summary)
	}
	if err != nil {
		return nil, err
	}
	r.began, r.groups, r.saved = time.Now(), summary.Contents.Groups, summary.Saved
	_, err = read(func(g service.GroupInfo, archive io.Reader) error {
		if !r.chosen(g.Name) || ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := refill(spool, archive); err != nil {
			return fmt.Errorf("read the backup: %w", err)
		}
		out := f(ctx, g, spool)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if r.refused != nil {
			return r.refused
		}
		r.add(summary, out)
		return nil
	}, nil)
	for _, g := range summary.Saved {
		if g.Error != "" && r.chosen(g.Name) && err == nil {
			r.add(summary, Outcome{Name: g.Name, Result: Failed, Why: "it is not in this backup: " + g.Error})
		}
	}
	return r.out, err
}

// begin opens the temporary files. The result is the one for a group's archive.
func (r *restorer) begin() (spool *os.File, closeAll func(), _ error) {
	if r.began = time.Now(); r.LeaderWait <= 0 {
		r.LeaderWait = time.Minute
	}
	bundles, closeBundles, err := openSpool(r.TempDir)
	if err != nil {
		return nil, nil, fmt.Errorf("read the backup: %w", err)
	}
	spool, closeSpool, err := openSpool(r.TempDir)
	if err != nil {
		closeBundles()
		return nil, nil, fmt.Errorf("read the backup: %w", err)
	}
	r.programs = savedPrograms{spool: bundles, byGroup: map[string]savedProgram{}}
	return spool, func() { closeBundles(); closeSpool() }, nil
}

func refill(f *os.File, r io.Reader) error {
	_, err := f.Seek(0, io.SeekStart)
	if err == nil {
		err = f.Truncate(0)
	}
	if err == nil {
		_, err = io.Copy(f, r)
	}
	return err
}

func (r *restorer) add(s *Summary, out Outcome) {
	for _, g := range s.Saved {
		if g.Name == out.Name {
			out.Number = g.Number
		}
	}
	r.report(out)
}

func (r *restorer) report(out Outcome) {
	if r.out = append(r.out, out); r.Done != nil {
		r.Done(out)
	}
}

func (r *restorer) chosen(group string) bool {
	return len(r.Only) == 0 || slices.Contains(r.Only, group)
}

func (r *restorer) checkNames(s *Summary) error {
	for _, name := range slices.Concat(r.Only, r.Replace) {
		if !slices.ContainsFunc(s.Saved, func(g GroupResult) bool { return g.Name == name && !g.Destroyed }) {
			return fmt.Errorf("the backup has no group %q: 'diarchy backup inspect' lists its groups; nothing was changed", name)
		}
	}
	return nil
}

func (r *restorer) restore(ctx context.Context, g service.GroupInfo, archive *os.File) Outcome {
	if g.System {
		return r.restoreSystem(ctx, archive)
	}
	have, err := r.ensure(ctx, g.Name, g.GroupSpec)
	if err != nil {
		return failed(g.Name, err)
	}
	at, err := r.lastCommand(ctx, g.Name)
	if err != nil {
		return failed(g.Name, err)
	}
	number, replace := at.Number, slices.Contains(r.Replace, g.Name)
	if number > 0 && !replace {
		if replica.BeganWith(at.History, io.NewSectionReader(archive, 0, math.MaxInt64)) {
			return Outcome{Name: g.Name, Result: Skipped, Why: "an earlier run has restored it from this backup; to discard its commands since, add --confirm " + g.Name}
		}
		return hasData(g.Name, number)
	}
	if err := r.checkTrial(g.Name); err != nil {
		return failed(g.Name, err)
	}
	// The configuration of a new cluster may have created the group without the quota that it got later.
	// A group with data keeps its quota.
	if number == 0 && g.Quota != 0 && g.Quota != have.Quota {
		if err := r.retry(ctx, func() error { return r.SetQuota(ctx, g.Name, g.Quota) }); err != nil {
			return failed(g.Name, fmt.Errorf("give it the backup's quota: %w", err))
		}
	}
	// Likewise for the limits. With a shorter retention, the backup's idempotency keys would expire early.
	if limits := have.Limits.With(g.Limits.WithAllDefaults()); number == 0 && limits != have.Limits.WithAllDefaults() {
		err := r.retry(ctx, func() error { return r.SetLimits(ctx, g.Name, limits) })
		if err != nil && !errors.Is(err, engine.ErrUnsupported) { // such a cluster takes no backup with keys
			return failed(g.Name, fmt.Errorf("give it the backup's limits: %w", err))
		}
	}
	out := Outcome{Name: g.Name, Result: Restored}
	// The configuration of a new cluster may have created the group with the machine that it had
	// before its upgrades. A group with data keeps its machine, because the restore may still fail.
	var rep service.SnapshotReport
	mayChange := number == 0 && have.Machine != g.Machine
	if mayChange && service.IsDeployed(g.Machine) && !r.AnyVersion { // a mend need not have another version
		err = engine.ErrUnsupported.Because("the group runs %s", have.Machine)
	} else {
		rep, err = r.load(ctx, g.Name, archive, !replace)
	}
	if errors.Is(err, engine.ErrUnsupported) && mayChange {
		if why := r.upgrade(ctx, g.GroupSpec); why != nil {
			return failed(g.Name, fmt.Errorf("%w. The backup's state machine is %s, and upgrading the group to it failed: %w. "+
				"The group has no data: if only its present machine is in the way, destroy the group and restore again", err, g.Machine, why))
		}
		out.Why = fmt.Sprintf("it runs %s now, which wrote its data", g.Machine)
		rep, err = r.load(ctx, g.Name, archive, !replace)
	} else if have.Machine != g.Machine {
		out.Why = fmt.Sprintf("it still runs %s, which has loaded the data of %s", have.Machine, g.Machine)
	}
	switch {
	case errors.Is(err, engine.ErrConflict) && !replace:
		return Outcome{Name: g.Name, Result: Kept, Why: "it got data during this restore; to replace it, add --confirm " + g.Name}
	case err != nil && engine.HappenedOf(err) != engine.No:
		return failed(g.Name, fmt.Errorf("%w. Run the same command again", err))
	case err != nil:
		return failed(g.Name, err)
	}
	out.Replaced = rep.Kept
	out.Why = joinSaid(out.Why, replacedState(rep))
	return out
}

func replacedState(rep service.SnapshotReport) string {
	switch {
	case rep.Kept != "":
		return fmt.Sprintf("its former state, up to command %d, is kept in %s", rep.KeptNumber, rep.Kept)
	case rep.NotKept != "":
		return "its former state was NOT kept: " + rep.NotKept
	}
	return ""
}

// checkTrial refuses a group that has failed its trial, unless it was asked for by name. Its state may load, and be wrong.
func (r *restorer) checkTrial(group string) error {
	i := slices.IndexFunc(r.saved, func(g GroupResult) bool { return g.Name == group && g.Unloadable != "" })
	if i < 0 || len(r.Only) > 0 {
		return nil
	}
	return fmt.Errorf("it has failed its trial in this backup: %s. Restore it with --group %s, from an earlier backup or from this one",
		r.saved[i].Unloadable, group)
}

func (r *restorer) upgrade(ctx context.Context, to service.GroupSpec) error {
	return r.retry(ctx, func() error {
		if err := r.deploy(ctx, to.Name, to); err != nil {
			return err
		}
		_, err := r.Upgrade(ctx, to.Name, to.Machine, service.UpgradeOptions{})
		return err
	})
}

func hasData(group string, number uint64) Outcome {
	return Outcome{Name: group, Result: Kept, Why: fmt.Sprintf("it has data, up to command %d; to replace it, add --confirm %s", number, group)}
}

func failed(group string, err error) Outcome {
	return Outcome{Name: group, Result: Failed, Why: err.Error()}
}

// ensure creates a group unless it exists, and returns the group's settings. A deployed program is that of the
// backup's group "from".
func (r *restorer) ensure(ctx context.Context, from string, spec service.GroupSpec) (have service.GroupSpec, err error) {
	have = spec
	err = r.retry(ctx, func() error {
		groups, err := r.Groups(ctx)
		if err != nil {
			return err
		}
		if i := slices.IndexFunc(groups, func(g service.GroupInfo) bool { return g.Name == spec.Name }); i >= 0 {
			have = groups[i].GroupSpec
			return nil
		}
		if err := r.deploy(ctx, from, spec); err != nil {
			return err
		}
		spec.Nodes = nil                        // these nodes may not exist in this cluster
		spec.ForRestore = !IsScratch(spec.Name) // no client knows such a group, and it is no problem
		spec.InheritAccess = r.InheritAccess
		if _, err = r.CreateGroup(ctx, spec); err != nil && !errors.Is(err, engine.ErrConflict) && strings.HasPrefix(spec.Machine, "plugin:") {
			err = fmt.Errorf("%w; if this node lacks the plugin, add it to the configuration of every node (docs/reference/configuration.md, plugin) and restore again", err)
		}
		return err
	})
	return have, err
}

// lastCommand waits for the group's leader, and returns its history and the number of its last command.
func (r *restorer) lastCommand(ctx context.Context, group string) (at service.Token, err error) {
	err = r.retry(ctx, func() error {
		s, err := r.GroupStatus(ctx, group)
		if err != nil {
			return err
		}
		for _, m := range s.Replicas {
			if m.Node != s.Leader || !m.Reachable {
				continue
			}
			switch m.Machine.State {
			case "running", "slow":
				if m.Number == 0 && m.Applied < m.Last {
					return engine.ErrNoQuorum.Because("its leader has not executed the commands in its log yet")
				}
				at = service.Token{History: m.History, Number: m.Number}
				return nil
			case "down", "halted":
				return engine.ErrMachineDown.Because("its state machine does not run: %s; 'diarchy group status %s' says more", m.Machine.Err, group)
			}
		}
		return engine.ErrNoQuorum.Because("it has no leader: 'diarchy group status %s' shows why", group)
	})
	return at, err
}

// restoreSystem creates the missing groups without their data, and gives the access rules to a new
// cluster. It changes nothing else. If restoreSystem fails without setting r.refused, the method "restore" still
// creates each missing group.
func (r *restorer) restoreSystem(ctx context.Context, archive *os.File) Outcome {
	rep, err := r.loadSystem(ctx, archive)
	if errors.Is(err, engine.ErrConflict) {
		r.refused = err
	}
	if err != nil {
		return failed(service.SystemGroup, fmt.Errorf("the access rules are not restored yet: %w", err))
	}
	c := rep.Catalogue
	if c == nil {
		return Outcome{Name: service.SystemGroup, Result: Restored}
	}
	var done, created []string
	for _, name := range c.Created {
		if !IsScratch(name) {
			created = append(created, name)
		} else if err := r.destroy(ctx, name); err != nil { // the backup was taken during a call of Verify
			return failed(service.SystemGroup, fmt.Errorf("remove a temporary group of 'diarchy backup verify': %w", err))
		}
	}
	if len(created) > 0 {
		done = append(done, "created "+strings.Join(created, ", "))
	}
	if len(c.Access) > 0 {
		done = append(done, "access rules of "+strings.Join(c.Access, ", "))
	}
	return Outcome{Name: service.SystemGroup, Result: Restored, Why: strings.Join(done, "; ")}
}

// loadSystem first tries without the programs of the missing groups, so that a refused restore has deployed none.
func (r *restorer) loadSystem(ctx context.Context, archive *os.File) (rep service.SnapshotReport, err error) {
	// The new groups refuse commands until they are loaded. The previous release does that only with OnlyEmpty.
	const onlyEmpty = true
	noAnswer := r.retry(ctx, func() error {
		rep, err = r.loadOnce(ctx, service.SystemGroup, archive, onlyEmpty)
		if err != nil && isTransient(err) {
			return err
		}
		return nil
	})
	if err == nil || noAnswer != nil || errors.Is(err, engine.ErrConflict) {
		return rep, err
	}
	r.deployMissing(ctx)
	return r.load(ctx, service.SystemGroup, archive, onlyEmpty)
}

// load replaces a group's state.
func (r *restorer) load(ctx context.Context, group string, archive *os.File, onlyEmpty bool) (rep service.SnapshotReport, err error) {
	err = r.retry(ctx, func() error {
		rep, err = r.loadOnce(ctx, group, archive, onlyEmpty)
		return err
	})
	return rep, err
}

func (r *restorer) loadOnce(ctx context.Context, group string, archive *os.File, onlyEmpty bool) (service.SnapshotReport, error) {
	o := service.RestoreOptions{OnlyEmpty: onlyEmpty, AnyVersion: r.AnyVersion, AcceptLoss: r.AcceptLoss}
	if group == service.SystemGroup {
		o.Access, o.InheritAccess = r.Access, r.InheritAccess
	}
	if r.As != "" {
		o.FromGroup = r.Only[0]
	}
	if _, err := archive.Seek(0, io.SeekStart); err != nil {
		return service.SnapshotReport{}, err
	}
	return r.Restore(ctx, group, archive, o)
}

// retry calls f until it succeeds, fails for good, or LeaderWait has passed.
func (r *restorer) retry(ctx context.Context, f func() error) error {
	wait, cancel := context.WithTimeout(ctx, r.LeaderWait)
	defer cancel()
	for {
		err := f()
		if err == nil || !isTransient(err) && !r.mayBeNew(err) || !notify.Sleep(wait, retryPause) {
			return err
		}
	}
}

const retryPause = 100 * time.Millisecond

// settleTime is how long a new cluster may refuse groups, because its nodes have not all
// registered yet, or its feature level has not risen.
const settleTime = 15 * time.Second

// mayBeNew reports whether the cluster may have refused a request only because the cluster is new.
// The same request may succeed soon.
func (r *restorer) mayBeNew(err error) bool {
	return engine.HappenedOf(err) == engine.No && engine.AsError(err).Code == engine.CodeInvalid && time.Since(r.began) < settleTime
}
