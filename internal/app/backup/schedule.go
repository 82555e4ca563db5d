package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/level"
)

// Schedule saves a cluster regularly. Every node has a Schedule, but only the node for
// which Leads returns true takes backups. The next backup is due at the first scheduled
// time after the cluster's newest complete backup in the store. The nodes themselves store
// nothing about backups, so another node can continue at any time.
//
// A cluster without data is not saved, because it may be a new cluster that replaces a lost one.
// Its empty backup would be the newest in the store, and a restore would use it instead of the
// lost cluster's last backup. For the exception, see savesEmptied.
type Schedule struct {
	Cluster Cluster
	// Health is that of the Cluster.
	Health func(context.Context) (service.ClusterHealth, error)
	Leads  func() bool
	// Open returns the store. If it fails, it is called again for the next attempt.
	Open    func() (Store, error)
	Times   cron.Schedule
	Keep    Keep
	Save    SaveOptions
	Metrics *Metrics
	Logger  *slog.Logger
	// Continuous is nil, or returns the cluster's id. Its continuous backup then reaches as far back as its backups.
	Continuous func() engine.UUID
	// Report is nil, or is told which groups count as failed (loads.go). It gets none while this node does not lead.
	Report func([]service.UnloadableBackup)
	// ReportFailures is nil, or is told how many attempts in a row have failed. It gets 0 while this node does not lead.
	ReportFailures func(int)
	// Streaks may be nil. Then each leader counts from 0.
	Streaks Streaks

	streak   service.BackupStreak
	recalled time.Time    // when the streak was last asked for
	unloaded []string     // the groups that the last attempt left out, and that still wait for their restore
	store    Store        // nil until Open has succeeded
	running  atomic.Int32 // calls of the function "watched" whose work has not returned
}

// lookEvery is the pause between two calls of Schedule.Leads.
const lookEvery = 5 * time.Second

// After a failure, the next attempt follows after retryMin. Each further failure doubles
// this pause, up to retryMax.
const (
	retryMin = time.Minute
	retryMax = time.Hour
)

// hungMax limits the attempts that were given up but hang in a system call. Each of them holds a
// thread and some open files. At one attempt an hour, the limit is reached after four days.
const hungMax = 100

// watched works like watch, and counts the work that does not return.
func watched[T any](ctx context.Context, s *Schedule, step string, work func(context.Context) (T, error)) (T, error) {
	s.running.Add(1)
	return watch(ctx, step, func(ctx context.Context) (T, error) {
		defer s.running.Add(-1)
		return work(ctx)
	})
}

var errNotLeading = errors.New("this node no longer leads the group system: the next leader takes the backup")

// Run takes the scheduled backups until ctx ends.
func (s *Schedule) Run(ctx context.Context) {
	for ctx.Err() == nil {
		if s.Leads() {
			s.lead(ctx)
		} else if time.Since(s.recalled) >= recallEvery {
			s.recallStreak(ctx)
		}
		notify.Sleep(ctx, lookEvery)
	}
}

// lead takes the backups while this node leads.
func (s *Schedule) lead(ctx context.Context) {
	var due, retry time.Time // due is zero until the store was listed
	failures := 0            // of this leader
	defer s.setUnloadable(nil)
	defer s.reportStreak(service.BackupStreak{})
	s.recallStreak(ctx)
	inherited := s.streak.Failures > 0
	for ctx.Err() == nil && s.Leads() {
		s.reportStreak(s.streak)
		if wait := max(time.Until(due), time.Until(retry)); wait > 0 {
			notify.Sleep(ctx, min(wait, lookEvery))
			if s.restoreHasEnded(ctx) {
				retry = time.Time{}
			}
			continue
		}
		s.unloaded = nil
		next, err := s.step(ctx, due, inherited)
		switch {
		case err == nil:
			if !due.IsZero() || next.After(time.Now()) { // a listing alone does not make up for a missing backup
				s.streak.Failures = 0
			}
			due, failures = next, 0
			s.publishStreak()
		case ctx.Err() != nil || errors.Is(err, errNotLeading):
			s.Logger.Info("the backup was stopped", "why", err)
		default:
			pause := min(retryMin<<min(failures, 10), retryMax)
			retry = time.Now().Add(pause)
			failures++
			s.streak.Failures++
			s.publishStreak()
			s.Metrics.failed()
			s.Logger.Error("the backup failed", "err", err, "next_attempt_in", pause)
		}
	}
}

// restoreHasEnded reports, once, that the last of the unloaded groups has its data, or is gone. A restore can take hours, and
// the new cluster should not wait out the backoff for its first complete backup.
func (s *Schedule) restoreHasEnded(ctx context.Context) bool {
	if len(s.unloaded) == 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, lookEvery)
	defer cancel()
	for ; len(s.unloaded) > 0; s.unloaded = s.unloaded[1:] {
		status, err := s.Cluster.GroupStatus(ctx, s.unloaded[0])
		hasData := slices.ContainsFunc(status.Replicas, func(r service.ReplicaStatus) bool { return r.Node == status.Leader && r.Number > 0 })
		if !hasData && !errors.Is(err, engine.ErrNoSuchGroup) {
			return false
		}
	}
	return true
}

// step takes a backup. If the argument "due" is zero, step takes none, and only finds out when the
// next one is due. It returns the time at which the next backup is due. That is now, if an earlier leader has failed to take the first.
func (s *Schedule) step(ctx context.Context, due time.Time, hasFailed bool) (time.Time, error) {
	if s.running.Load() >= hungMax {
		return time.Time{}, fmt.Errorf("%d earlier attempts still hang in calls to a disk: repair the disk, or restart the node", hungMax)
	}
	if s.store == nil {
		store, err := watched(ctx, s, "open the place for backups", func(context.Context) (Store, error) { return s.Open() })
		if err != nil {
			return time.Time{}, err
		}
		s.store = store
	}
	if err := s.checkSite(ctx); err != nil {
		return time.Time{}, err
	}
	if due.IsZero() {
		found, err := watched(ctx, s, "list the groups", s.takeOver)
		s.setUnloadable(found.unloadable)
		if hasFailed && !found.hasBackup {
			found.due = time.Now()
		}
		return found.due, err
	}
	return s.runOnce(ctx)
}

func (s *Schedule) setUnloadable(groups []service.UnloadableBackup) {
	s.Save.Unloadable = groups
	s.Metrics.setUnloadable(groups)
	if s.Report != nil {
		s.Report(groups)
	}
}

// standing is what a new leader learns from the store.
type standing struct {
	due        time.Time // of the next backup
	hasBackup  bool
	unloadable []service.UnloadableBackup
}

func (s *Schedule) takeOver(ctx context.Context) (standing, error) {
	groups, err := s.Cluster.Groups(ctx)
	if err != nil {
		return standing{}, err
	}
	files, err := listOf(ctx, s.store, tagOfGroups(groups), time.Now())
	if err != nil {
		return standing{}, err
	}
	found := standing{due: firstTime(s.Times, time.Now().UTC()), unloadable: unloadableIn(ctx, s.store, files, groups)}
	if f, ok := Newest(files); ok { // also one that cannot be loaded: another attempt would not mend that
		found.due, found.hasBackup = s.Times.Next(f.Taken), true
	}
	if f, ok := Newest(slices.DeleteFunc(files, func(f File) bool { return f.Load == Unloadable })); ok {
		s.Metrics.found(f)
	}
	return found, nil
}

// isEmpty reports whether the cluster has no data. This is so if no group has executed a command;
// the system group does not count. If the state of a group is unknown, isEmpty returns false.
func (s *Schedule) isEmpty(ctx context.Context) bool {
	groups, err := s.Cluster.Groups(ctx)
	if err != nil {
		return false
	}
	for _, g := range groups {
		if g.System {
			continue
		}
		expect(ctx, "get the status of group "+g.Name, stallMax)
		status, err := s.Cluster.GroupStatus(ctx, g.Name)
		if err != nil || !slices.ContainsFunc(status.Replicas, func(r service.ReplicaStatus) bool {
			// Number is also 0 on a leader that has just started, and has not executed its log
			// yet.
			return r.Node == status.Leader && r.Reachable && r.Number == 0 && r.Applied >= r.Last
		}) {
			return false
		}
	}
	return true
}

// savesEmptied reports whether a cluster without data is saved all the same, so that the backups of its destroyed groups
// pass Keep.For. It must have backups already, and no group whose only data may be in them.
func (s *Schedule) savesEmptied(ctx context.Context) bool {
	if s.Keep.For == 0 {
		return false
	}
	groups, err := s.Cluster.Groups(ctx)
	if err != nil || slices.ContainsFunc(groups, func(g service.GroupInfo) bool { return g.RestoreFirst || g.Durability == "memory" }) {
		return false
	}
	system, err := s.Cluster.GroupStatus(ctx, service.SystemGroup)
	if err != nil || !slices.ContainsFunc(system.Replicas, func(r service.ReplicaStatus) bool { return r.Level >= level.EmptyBackups }) {
		return false
	}
	files, err := listOf(ctx, s.store, tagOfGroups(groups), time.Now())
	return err == nil && len(files) > 0
}

// runOnce saves the cluster, and deletes the backups that need not be kept. It returns the time
// at which the next backup is due.
func (s *Schedule) runOnce(ctx context.Context) (time.Time, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var looking sync.WaitGroup
	defer looking.Wait()
	defer cancel(nil)
	looking.Go(func() {
		for notify.Sleep(ctx, lookEvery) {
			if !s.Leads() {
				cancel(errNotLeading)
			}
		}
	})
	if err := s.awaitTurn(ctx); err != nil {
		return time.Time{}, err
	}
	began, options := time.Now(), s.Save
	got, err := watched(ctx, s, "list the groups", func(ctx context.Context) (saved, error) {
		if options.isEmptied = s.isEmpty(ctx); options.isEmptied && !s.savesEmptied(ctx) {
			return saved{}, nil
		}
		f, sum, err := SaveTo(ctx, s.Cluster, s.store, options)
		return saved{f, sum}, err
	})
	if err != nil {
		return time.Time{}, err
	}
	if got.sum == nil {
		s.Logger.Info("no backup is taken, because no group has data yet")
		return s.Times.Next(began.UTC()), nil
	}
	f, took, missing := got.file, time.Since(began), got.sum.Missing()
	if missing == nil && f.Load != Unloadable {
		s.Metrics.saved(f, took)
	}
	s.noteLoads(f, got.sum)
	deleted := s.prune(ctx, f.Cluster, began) // Leads has vouched for the clock then
	if missing != nil {
		return time.Time{}, fmt.Errorf("%s is incomplete: %w", s.store.Location(f.Name), missing)
	}
	s.Logger.Info("backup saved", "file", s.store.Location(f.Name), "groups", len(got.sum.Contents.Groups), "bytes", f.Size,
		"took", took.Round(time.Millisecond), "deleted", deleted)
	return s.Times.Next(f.Taken), nil
}

func (s *Schedule) noteLoads(f File, sum *Summary) {
	s.setUnloadable(sum.unloadable())
	if f.Load == Untried {
		s.Metrics.notTried()
	}
	for _, r := range sum.Saved {
		if r.Error == errUnloaded.Error() {
			s.unloaded = append(s.unloaded, r.Name)
		}
		if r.Unloadable != "" {
			s.Logger.Error("the backup cannot be loaded", "file", s.store.Location(f.Name), "group", r.Name, "err", r.Unloadable)
		} else if r.NotTried != "" {
			s.Logger.Warn("no node has tried to load the backup", "file", s.store.Location(f.Name), "group", r.Name, "why", r.NotTried)
		}
	}
}

// turnLasts is the time between the backups of two copies of a cluster. It exceeds what their clocks usually differ by.
const turnLasts = 10 * time.Second

// awaitTurn protects the backups of the real cluster from a copy, which has the same id and the same schedule. In the
// same second, one's file would replace the other's. And once the real one is chosen, it deletes all but the newest
// files again, so a copy must add none. Nor must the old site of a take-over.
func (s *Schedule) awaitTurn(ctx context.Context) error {
	if s.Continuous == nil {
		return nil
	}
	rank, err := watched(ctx, s, "list the lines of the continuous backup", func(ctx context.Context) (int, error) {
		return s.archive().Rank(ctx, s.Cluster)
	})
	// No other trouble of the archive is a reason to go without a backup.
	if errors.Is(err, archive.ErrLeft) || errors.Is(err, archive.ErrTakenOver) {
		return err
	}
	notify.Sleep(ctx, time.Duration(rank)*turnLasts)
	return context.Cause(ctx)
}

// prune returns how many backups it has deleted. Its failure does not fail the backup.
func (s *Schedule) prune(ctx context.Context, cluster string, now time.Time) int {
	var gone []File
	var err error
	if s.Continuous != nil {
		err = s.archive().MayDelete(ctx, s.Cluster)
	}
	if err == nil {
		gone, err = watched(ctx, s, "delete old backups", func(ctx context.Context) ([]File, error) {
			return Prune(ctx, s.store, cluster, s.Keep, now)
		})
		if s.Continuous != nil {
			err = errors.Join(err, s.pruneArchive(ctx, cluster, now))
		}
		// What MayDelete refuses does not count: the continuous backup reports that.
		if err == nil {
			s.streak.PruneFailures = 0
		} else if ctx.Err() == nil {
			s.streak.PruneFailures++
		}
	}
	if err != nil && ctx.Err() == nil {
		s.Metrics.pruneFailed()
		s.Logger.Warn("old backups were not deleted", "err", err)
	}
	return len(gone)
}

func (s *Schedule) archive() archive.Archive {
	return archive.Archive{Store: Objects{Store: s.store}, Cluster: s.Continuous()}
}

func (s *Schedule) pruneArchive(ctx context.Context, cluster string, now time.Time) error {
	kept, err := listOf(ctx, s.store, cluster, now)
	if horizon := s.Keep.horizon(kept, now); err == nil && !horizon.IsZero() {
		return s.archive().Prune(ctx, horizon, s.Cluster.Groups)
	}
	return err
}
