package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/diarchy/diarchy/framework/service"
)

// ParseSchedule reads a time in the syntax of cron, such as "0 3 * * *" or "@daily". The time is
// in UTC unless the text begins with CRON_TZ=ZONE.
func ParseSchedule(text string) (cron.Schedule, error) {
	const expected = `expected minute, hour, day, month and weekday as in cron, such as "0 3 * * *", or "@daily"`
	if strings.Contains(text, "TZ=") && len(strings.Fields(text)) < 2 { // the parser would panic
		return nil, errors.New(expected)
	}
	s, err := cron.ParseStandard(text)
	if err != nil {
		return nil, fmt.Errorf("%s (%w)", expected, err)
	}
	if s.Next(time.Now().UTC()).IsZero() {
		return nil, errors.New("this time never comes")
	}
	return s, nil
}

// Schedule saves a cluster regularly. Every node has a Schedule, but only the node for
// which Leads returns true takes backups. The next backup is due at the first scheduled
// time after the cluster's newest complete backup in the store. The nodes themselves store
// nothing about backups, so another node can continue at any time.
//
// A cluster without data is not saved, because it may be a new cluster that replaces a lost one.
// Its empty backup would be the newest in the store, and a restore would use it instead of the
// lost cluster's last backup.
type Schedule struct {
	Cluster Cluster
	Leads   func() bool
	// Open returns the store. If it fails, it is called again for the next attempt.
	Open    func() (Store, error)
	Times   cron.Schedule
	Keep    Keep
	Save    SaveOptions
	Metrics *Metrics
	Logger  *slog.Logger

	store Store // nil until Open has succeeded
}

// lookEvery is the pause between two calls of Schedule.Leads.
const lookEvery = 5 * time.Second

// After a failure, the next attempt follows after retryMin. Each further failure doubles
// this pause, up to retryMax.
const (
	retryMin = time.Minute
	retryMax = time.Hour
)

var errNotLeading = errors.New("this node no longer leads the group system: the next leader takes the backup")

// Run takes the scheduled backups until ctx ends.
func (s *Schedule) Run(ctx context.Context) {
	var due, retry time.Time // due is zero until the store was listed
	failures := 0
	for ctx.Err() == nil {
		if !s.Leads() {
			due, retry, failures = time.Time{}, time.Time{}, 0
			sleep(ctx, lookEvery)
			continue
		}
		if wait := max(time.Until(due), time.Until(retry)); wait > 0 {
			sleep(ctx, min(wait, lookEvery))
			continue
		}
		next, err := s.step(ctx, due)
		switch {
		case err == nil:
			due, failures = next, 0
		case ctx.Err() != nil || errors.Is(err, errNotLeading):
			s.Logger.Info("the backup was stopped", "why", err)
		default:
			pause := min(retryMin<<min(failures, 10), retryMax)
			retry = time.Now().Add(pause)
			failures++
			s.Metrics.failed()
			s.Logger.Error("the backup failed", "err", err, "next_attempt_in", pause)
		}
	}
}

// step takes a backup. If the argument "due" is zero, step takes none, and only finds out when the
// next one is due. It returns the time at which the next backup is due.
func (s *Schedule) step(ctx context.Context, due time.Time) (time.Time, error) {
	if s.store == nil {
		store, err := s.Open()
		if err != nil {
			return time.Time{}, err
		}
		s.store = store
	}
	if due.IsZero() {
		return s.firstDue(ctx)
	}
	return s.runOnce(ctx)
}

func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	}
}

// firstDue finds out from the store when the next backup is due.
func (s *Schedule) firstDue(ctx context.Context) (time.Time, error) {
	groups, err := s.Cluster.Groups(ctx)
	if err != nil {
		return time.Time{}, err
	}
	files, err := listOf(ctx, s.store, tagOfGroups(groups), time.Now())
	if err != nil {
		return time.Time{}, err
	}
	f, ok := Newest(files)
	if !ok {
		return s.Times.Next(time.Now().UTC()), nil
	}
	s.Metrics.found(f)
	return s.Times.Next(f.Taken), nil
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

// runOnce saves the cluster, and deletes the backups that need not be kept. It returns the time
// at which the next backup is due.
func (s *Schedule) runOnce(ctx context.Context) (time.Time, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer cancel(nil)
	watch.Go(func() {
		for sleep(ctx, lookEvery); ctx.Err() == nil; sleep(ctx, lookEvery) {
			if !s.Leads() {
				cancel(errNotLeading)
			}
		}
	})
	began := time.Now()
	if s.isEmpty(ctx) {
		s.Logger.Info("no backup is taken, because no group has data yet")
		return s.Times.Next(began.UTC()), nil
	}
	f, sum, err := SaveTo(ctx, s.Cluster, s.store, s.Save)
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return time.Time{}, err
	}
	took := time.Since(began)
	gone, err := Prune(ctx, s.store, f.Cluster, s.Keep, time.Now())
	if err != nil {
		s.Logger.Warn("old backups were not deleted", "err", err)
	}
	if missing := sum.Missing(); missing != nil {
		return time.Time{}, fmt.Errorf("%s is incomplete: %w", s.store.Location(f.Name), missing)
	}
	s.Metrics.saved(f, took)
	s.Logger.Info("backup saved", "file", s.store.Location(f.Name), "groups", len(sum.Contents.Groups), "bytes", f.Size,
		"took", took.Round(time.Millisecond), "deleted", len(gone))
	return s.Times.Next(f.Taken), nil
}
