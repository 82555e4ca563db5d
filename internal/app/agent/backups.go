package agent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/app/config"
	"github.com/diarchy/diarchy/internal/release"
)

// backups runs the scheduled backups and the continuous one. Its zero value has neither.
type backups struct {
	metrics           backup.Metrics
	archiveMetrics    archive.Metrics
	conf              config.Backup
	schedule, archive job
	writer            *archive.Writer // of the job "archive"
}

func (a *Agent) openBackups(context.Context) error {
	// The archive stops after the replicas, so that it gets their last commands.
	a.onClose(func(context.Context) error { a.stopBackups(); a.stop(&a.backups.archive); return nil })
	if s := a.simulated; s != nil {
		if s.Archive != nil {
			a.startArchive(func() (archive.Store, error) { return s.Archive, nil }, s.ArchivePace)
		}
		return nil
	}
	if err := errors.Join(a.metrics.Register(&a.backups.metrics), a.metrics.Register(&a.backups.archiveMetrics)); err != nil {
		return err
	}
	if err := os.RemoveAll(a.uploadDir()); err != nil { // if the node was killed during an upload, the backup is still in this directory
		a.log.Warn("an unfinished backup cannot be removed", "err", err)
	}
	return a.setBackups(a.c.Backup)
}

// uploadDir returns the directory for backups on their way to S3.
func (a *Agent) uploadDir() string { return filepath.Join(a.c.DataDir, "upload") }

// setBackups changes the schedule. A running backup is stopped, and begins again if it is
// still due.
func (a *Agent) setBackups(c config.Backup) error {
	b := &a.backups
	if reflect.DeepEqual(c, b.conf) {
		return nil
	}
	s, err := scheduleOf(c, a.uploadDir())
	if err != nil {
		return err
	}
	a.stopBackups()
	if s == nil || !c.Continuous || c.To != b.conf.To && !backup.IsS3(b.conf.To) { // calls to the former directory may hang for ever
		a.stop(&b.archive)
	}
	if b.conf = c; s == nil {
		return nil
	}
	node := a.member.Node()
	s.Cluster, s.Logger, s.Metrics = node, a.log, &b.metrics
	s.Leads = func() bool { return takesBackups(node) }
	s.Save.Try, s.Report = node.TryBackup, node.ReportUnloadable
	if c.Continuous {
		s.Continuous = node.Cluster
		a.startArchive(archiveStoreOf(s), archive.Pace{})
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

// stopBackups ends the schedule.
func (a *Agent) stopBackups() { a.stop(&a.backups.schedule) }

// stop does not wait for ever, because a call to a network drive whose server has failed may never return.
func (a *Agent) stop(j *job) {
	if j.cancel == nil {
		return
	}
	j.cancel()
	j.cancel = nil
	select {
	case <-j.ended:
	case <-time.After(backupStopWithin):
		a.log.Warn("a backup does not stop, because its disk does not answer", "to", a.backups.conf.To)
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
	return backup.S3Options{Endpoint: b.S3.Endpoint, Region: b.S3.Region, PathStyle: b.S3.PathStyle, CredentialsFile: b.S3.CredentialsFile}
}

func checkBackup(c *config.Config) (string, error) {
	b := c.Backup
	if b.Schedule == "" && b.Continuous {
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
		return "backup.schedule", errors.New("backup.to is not set: expected a directory or s3://BUCKET/PREFIX")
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
