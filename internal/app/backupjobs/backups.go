// Package backupjobs runs a node's backups as a part of its assembly: the scheduled ones, which package backup takes, and the
// continuous one, which package archive writes. Read this file first.
package backupjobs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/assembly"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/release"
)

// Jobs runs the scheduled backups and the continuous one. It implements [assembly.Part].
type Jobs struct {
	// Simulated is nil on a real computer.
	Simulated *Simulated

	node              *framework.Node
	log               *slog.Logger
	dataDir           string
	metrics           backup.Metrics
	archiveMetrics    archive.Metrics
	conf              config.Backup
	schedule, archive job
	writer            *archive.Writer // of the job "archive"
}

// Simulated replaces the configuration on a computer without real files. Archive, if set, gets a continuous backup.
type Simulated struct {
	Archive archive.Store
	Pace    archive.Pace
}

// Open implements [assembly.Part].
func (b *Jobs) Open(_ context.Context, n *assembly.Node) error {
	b.node, b.log, b.dataDir = n.Member.Node(), n.Log, n.Config.DataDir
	if s := b.Simulated; s != nil {
		if s.Archive != nil {
			b.startArchive(func() (archive.Store, error) { return s.Archive, nil }, s.Pace)
		}
		return nil
	}
	if err := errors.Join(n.PartMetrics().Register(&b.metrics), n.PartMetrics().Register(&b.archiveMetrics)); err != nil {
		return err
	}
	if err := os.RemoveAll(b.uploadDir()); err != nil { // if the node was killed during an upload, the backup is still in this directory
		b.log.Warn("an unfinished backup cannot be removed", "err", err)
	}
	return b.Set(n.Config.Backup)
}

// Drain implements [assembly.Part]. The archive goes on, so that it gets the replicas' last commands.
func (b *Jobs) Drain(context.Context) error {
	b.stop(&b.schedule)
	return nil
}

// Close implements [assembly.Part].
func (b *Jobs) Close(context.Context) error {
	b.stop(&b.schedule)
	b.stop(&b.archive)
	return nil
}

// uploadDir returns the directory for backups on their way to S3.
func (b *Jobs) uploadDir() string { return filepath.Join(b.dataDir, "upload") }

// Set changes the schedule. A running backup is stopped, and begins again if it is
// still due.
func (b *Jobs) Set(c config.Backup) error {
	if reflect.DeepEqual(c, b.conf) {
		return nil
	}
	s, err := scheduleOf(c, b.uploadDir())
	if err != nil {
		return err
	}
	b.stop(&b.schedule)
	if s == nil || !c.Continuous || c.To != b.conf.To && !backup.IsS3(b.conf.To) { // calls to the former directory may hang for ever
		b.stop(&b.archive)
	}
	b.node.ReportBackupSchedule(s != nil)
	b.node.ReportBackupRecipients(c.Recipients)
	if b.conf = c; s == nil {
		return nil
	}
	node := b.node
	s.Cluster, s.Streaks, s.Logger, s.Metrics = node, node, b.log, &b.metrics
	s.Health, s.Leads = node.ClusterHealth, func() bool { return takesBackups(node) }
	s.Save.Try, s.Report, s.ReportFailures = node.TryBackup, node.ReportUnloadable, node.ReportBackupFailures
	if c.Continuous {
		s.Continuous = node.Cluster
		b.startArchive(archiveStoreOf(s), archive.Pace{})
		b.writer.SetRetention(s.Keep.Span(s.Times, time.Now().UTC()))
	}
	b.schedule.start(s.Run)
	return nil
}

// takesBackups reports whether a node leads the system group, with a clock by which backups can be dated.
func takesBackups(node *framework.Node) bool {
	r, err := node.LocalStatus(service.SystemGroup)
	now, known := node.Now()
	return err == nil && r.Role == engine.RoleLeader.String() && known && backup.ClockIsFit(now)
}

// backupStopWithin limits how long the node waits for a running backup to stop.
const backupStopWithin = 5 * time.Second

// stop does not wait for ever, because a call to a network drive whose server has failed may never return.
func (b *Jobs) stop(j *job) {
	if j.cancel == nil {
		return
	}
	j.cancel()
	j.cancel = nil
	select {
	case <-j.ended:
	case <-time.After(backupStopWithin):
		b.log.Warn("a backup does not stop, because its disk does not answer", "to", b.conf.To)
	}
}

// scheduleOf makes the configured schedule, or returns nil if none is configured. The caller
// sets the fields that need a running node.
func scheduleOf(c config.Backup, tempDir string) (*backup.Schedule, error) {
	if c.Schedule == "" {
		return nil, nil
	}
	s := &backup.Schedule{Keep: backup.Keep{Last: c.Keep, For: c.KeepFor}, Save: backup.SaveOptions{Release: release.This().Long()}}
	var err error
	if s.Times, err = backup.ParseSchedule(c.Schedule); err != nil {
		return nil, err
	}
	if s.Save.Recipients, err = backup.ParseRecipients(c.Recipients); err != nil {
		return nil, err
	}
	s3 := S3Options(c)
	if s3.TempDir = tempDir; backup.IsS3(c.To) {
		if err := os.MkdirAll(tempDir, 0o700); err != nil {
			return nil, err
		}
	}
	s.Open = func() (backup.Store, error) { return backup.OpenStore(c.To, s3) }
	return s, nil
}

// S3Options returns the settings for S3 of a backup block.
func S3Options(b config.Backup) backup.S3Options {
	return backup.S3Options{Endpoint: b.S3.Endpoint, Region: b.S3.Region, PathStyle: b.S3.PathStyle, CredentialsFile: b.S3.CredentialsFile, UseRole: b.S3.UseRole}
}

// Check checks the settings of backups.
func Check(c *config.Config) (string, error) {
	b := c.Backup
	if b.Schedule == "" && c.Embedded { // the program has asked for backups, and would get none
		return "backup.schedule", errors.New(`is not set: expected the times of backups, such as "@daily"`)
	} else if b.Schedule == "" && b.Continuous {
		return "backup.continuous", errors.New("backup.schedule is not set: the scheduled backups say how long the continuous one is kept; \"@daily\" will do")
	} else if b.Schedule == "" {
		return "", nil // the node itself takes no backups: only 'diarchy backup' uses these settings
	}
	if _, err := backup.ParseSchedule(b.Schedule); err != nil {
		return "backup.schedule", fmt.Errorf("%q: %w", b.Schedule, err)
	}
	recipients, err := backup.ParseRecipients(b.Recipients)
	if err != nil {
		return "backup.recipients", err
	}
	if b.To == "" {
		return "backup.schedule", fmt.Errorf("%s is not set: expected a directory or s3://BUCKET/PREFIX", c.Spell("backup.to"))
	}
	if backup.IsS3(b.To) {
		_, err := backup.OpenS3(b.To, S3Options(b))
		if keys := (*backup.KeysError)(nil); errors.As(err, &keys) { // the file may be on a drive that is not mounted yet
			err = config.Warning(fmt.Sprintf("%s: backups fail until the keys can be read", err))
		}
		if err == nil {
			err = backupsFail(backup.CheckBucket(b.To))
		}
		if err != nil {
			return "backup.to", err
		}
	} else if !isDirectory(b.To, os.Stat) {
		// The directory may be on a network drive that is not mounted yet.
		return "backup.to", config.Warning(fmt.Sprintf("%q is not a directory now: backups fail until it is one", b.To))
	}
	return "backup.recipients", backupsFail(backup.CheckRecipients(recipients))
}

// backupsFail turns an error into a warning: the node works without backups.
func backupsFail(err error) error {
	if err == nil {
		return nil
	}
	return config.Warning(fmt.Sprintf("%s: every backup will fail", err))
}

// isDirectory returns false if the disk does not answer: a hung disk must not keep a
// node from starting.
func isDirectory(path string, stat func(string) (os.FileInfo, error)) bool {
	found := make(chan bool, 1)
	go func() {
		info, err := stat(path)
		found <- err == nil && info.IsDir()
	}()
	select {
	case is := <-found:
		return is
	case <-time.After(2 * time.Second):
		return false
	}
}
