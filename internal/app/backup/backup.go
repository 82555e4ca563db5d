// Package backup saves all groups of a cluster into one file, restores a cluster from such a
// file, and takes backups on a schedule. It works on any node or client through the interface
// [Cluster]. Read backup.go first for the format, then read.go, restore.go, schedule.go and loads.go. The continuous
// backup is package archive: objects.go gives it a store, and restore_until.go restores from it.
package backup

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"filippo.io/age"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A backup is a tar archive, encrypted in the age format if there are recipients. It is not
// compressed, because the groups' archives in it are compressed already. Its files:
//
//	backup.json           Contents
//	programs/NAME/BUILD   the bundle of a group's deployed program, before the group's archive;
//	                      of several, the last has written the archive
//	groups/NAME.backup    the archive of one group, as 'diarchy group snapshot save'
//	                      writes it; "system" comes first
//	result.json           Result
//	SHA256SUMS            checksums of all files before it
//
// A backup without SHA256SUMS is incomplete.
const (
	format = 1
	// formatPrograms is that of a backup with programs.
	formatPrograms = 2
	programPrefix  = "programs/"
	contentsFile   = "backup.json"
	resultFile     = "result.json"
	sumsFile       = "SHA256SUMS"
	groupPrefix    = "groups/"
	groupSuffix    = ".backup"
)

// Cluster is what a backup needs of a cluster. A framework.Node implements it.
type Cluster interface {
	Groups(ctx context.Context) ([]service.GroupInfo, error)
	GroupStatus(ctx context.Context, group string) (service.GroupStatus, error)
	CreateGroup(ctx context.Context, spec service.GroupSpec) (service.GroupInfo, error)
	DestroyGroup(ctx context.Context, group, confirm string) error
	Backup(ctx context.Context, group string, w io.Writer) (service.SnapshotReport, error)
	Upgrade(ctx context.Context, group, machine string, o service.UpgradeOptions) (service.UpgradeReport, error)
	PutProgram(ctx context.Context, group, by string, bundle io.Reader) (service.ProgramReport, error)
	GetProgram(ctx context.Context, group, machine string, w io.Writer) error
	Restore(ctx context.Context, group string, r io.Reader, o service.RestoreOptions) (service.SnapshotReport, error)
	SetQuota(ctx context.Context, group string, bytes int64) error
	SetLimits(ctx context.Context, group string, change service.Limits) error
}

// Contents is the first file of a backup.
type Contents struct {
	Format  int       `json:"format"`
	Taken   time.Time `json:"taken"`
	Release string    `json:"release"`
	// Groups are all groups that the cluster had.
	Groups []service.GroupInfo `json:"groups"`
}

// Result says what became of each group. It is in the order of Contents.Groups.
type Result struct {
	Saved []GroupResult `json:"saved"`
}

// GroupResult is one group's part of a backup.
type GroupResult struct {
	Name string `json:"name"`
	// Bytes is the size of the group's archive. Number is the number of the last command in the
	// archive.
	Bytes  int64  `json:"bytes"`
	Number uint64 `json:"number"`
	// Error is the reason why the group is not in the backup.
	Error string `json:"error,omitempty"`
	// NoProgram is the reason why the backup lacks the group's deployed program.
	NoProgram string `json:"no_program,omitempty"`
	// Destroyed: the group was destroyed while the backup was taken.
	Destroyed bool `json:"destroyed,omitempty"`
	// Loaded: a spare machine has loaded the archive. Unloadable is the reason why the group counts as failed, and
	// NotTried why no machine has tried it. Only scheduled backups have these (loads.go).
	Loaded     bool   `json:"loaded,omitempty"`
	Unloadable string `json:"unloadable,omitempty"`
	NotTried   string `json:"not_tried,omitempty"`
}

// Summary describes a whole backup.
type Summary struct {
	Contents
	Result
}

// Missing returns the groups that could not be saved, each with the reason.
func (s *Summary) Missing() error {
	var errs []error
	for _, g := range s.Saved {
		if g.Error != "" {
			errs = append(errs, fmt.Errorf("group %s: %s", g.Name, g.Error))
		} else if g.NoProgram != "" {
			errs = append(errs, fmt.Errorf("the program of group %s: %s", g.Name, g.NoProgram))
		}
	}
	return errors.Join(errs...)
}

// SaveOptions are the settings of Save.
type SaveOptions struct {
	// Release is the version of the program that saves.
	Release string
	// Recipients may decrypt the backup. Without recipients, the backup is not encrypted.
	Recipients []age.Recipient
	// TempDir gets a temporary file, as large as the largest group's archive.
	TempDir string
	// Try, unless it is nil, gets each group's archive. Unloadable has the groups that count as failed so far.
	Try        Trial
	Unloadable []service.UnloadableBackup

	isEmptied bool // see Schedule.savesEmptied
}

// Save writes a backup of all groups to w. The state of each group is from some moment
// during the call. A group that cannot be saved does not end the backup: see
// Summary.Missing. After an error, w contains an incomplete backup.
func Save(ctx context.Context, c Cluster, w io.Writer, o SaveOptions) (*Summary, error) {
	spool, closeSpool, err := openSpool(o.TempDir)
	if err != nil {
		return nil, fmt.Errorf("write the backup: %w", err)
	}
	defer closeSpool()
	s := &saver{Cluster: c, options: o, spool: spool, sums: &bytes.Buffer{}}
	s.Contents = Contents{Format: format, Taken: time.Now().UTC(), Release: o.Release}
	// Save the catalogue before listing the groups. Otherwise the saved catalogue could have a
	// new group that the list lacks.
	system := s.fetch(ctx, service.SystemGroup)
	if system.Error != "" {
		return nil, fmt.Errorf("save the list of groups: %s", system.Error)
	}
	if s.Contents.Groups, err = c.Groups(ctx); err != nil {
		return nil, fmt.Errorf("list the groups: %w", err)
	}
	s.Contents.Groups = slices.DeleteFunc(s.Contents.Groups, func(g service.GroupInfo) bool { return IsScratch(g.Name) })
	markRestoreFirst(s.Contents.Groups, io.NewSectionReader(spool, 0, system.Bytes))
	first := slices.IndexFunc(s.Contents.Groups, func(g service.GroupInfo) bool { return g.System })
	if first < 0 {
		return nil, errors.New("save the list of groups: the cluster does not name the group system")
	}
	info := s.Contents.Groups[first]
	s.Contents.Groups = slices.Insert(slices.Delete(s.Contents.Groups, first, first+1), 0, info)
	if slices.ContainsFunc(s.Contents.Groups, func(g service.GroupInfo) bool { return service.IsDeployed(g.Machine) }) {
		s.Format = formatPrograms
	}
	out, err := encrypt(w, o.Recipients)
	if err != nil {
		return nil, err
	}
	s.tar = tar.NewWriter(out)
	if err := s.write(ctx, system); err != nil {
		return nil, err
	}
	if err := errors.Join(s.tar.Close(), out.Close()); err != nil {
		return nil, fmt.Errorf("write the backup: %w", err)
	}
	return &s.Summary, nil
}

// openSpool creates a temporary file for the archive of one group. The file is not encrypted.
// So where the system permits it, the file has no name: then nobody else can open it, and it
// does not stay if the process is killed.
func openSpool(dir string) (f *os.File, closeFile func(), err error) {
	if f, err = os.CreateTemp(dir, "diarchy-group-*.partial"); err != nil {
		return nil, nil, err
	}
	removed := os.Remove(f.Name()) == nil
	return f, func() {
		_ = f.Close()
		if !removed { // Windows does not remove open files
			_ = os.Remove(f.Name())
		}
	}, nil
}

type saver struct {
	Cluster
	Summary
	options SaveOptions
	tar     *tar.Writer
	// spool has the archive of one group, because tar needs the archive's size before its
	// content.
	spool *os.File
	sums  *bytes.Buffer
}

func (s *saver) write(ctx context.Context, system GroupResult) (err error) {
	if err := s.putJSON(contentsFile, s.Contents); err != nil {
		return err
	}
	for _, g := range s.Contents.Groups {
		r := system
		if service.IsDeployed(g.Machine) {
			if r, err = s.fetchDeployed(ctx, g); err != nil {
				return err
			}
		} else if !g.System {
			r = s.fetch(ctx, g.Name)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if r.Error == "" && isUnloaded(g, r.Number) {
			r = GroupResult{Name: g.Name, Error: errUnloaded.Error()}
		}
		if r.Error != "" && s.isDestroyed(ctx, g) {
			r = GroupResult{Name: g.Name, Destroyed: true}
		}
		if s.try(ctx, g, &r); ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if r.Error == "" && !r.Destroyed {
			if err := s.put(groupPrefix+g.Name+groupSuffix, r.Bytes, s.spool); err != nil {
				return err
			}
		}
		s.Saved = append(s.Saved, r)
	}
	if err := s.putJSON(resultFile, s.Result); err != nil {
		return err
	}
	return s.put(sumsFile, int64(s.sums.Len()), bytes.NewReader(bytes.Clone(s.sums.Bytes())))
}

// isUnloaded reports whether a group still waits for the restore that has created it. Its empty state is nobody's data.
// Restored, it would end the wait, and the restore of the real data would then keep it.
func isUnloaded(g service.GroupInfo, number uint64) bool { return g.RestoreFirst && number == 0 }

// markRestoreFirst takes that field from an archive of the system group, because a client's list of groups lacks it.
func markRestoreFirst(groups []service.GroupInfo, system io.Reader) {
	c, err := readCatalogue(system)
	if err != nil { // the backup of a newer cluster is still good
		return
	}
	for _, listed := range c.Groups {
		if i := slices.IndexFunc(groups, func(g service.GroupInfo) bool { return g.ID == listed.ID }); i >= 0 {
			groups[i].RestoreFirst = listed.RestoreFirst
		}
	}
}

var errUnloaded = errors.New("a restore had created it, and had not loaded its data yet: that is in the backup which was being restored")

// silenceMax limits how long a group's leader may send nothing. The limit is high, because the
// leader first writes the group's whole state to a file, and sends nothing meanwhile.
const silenceMax = 15 * time.Minute

// impatient receives the data of a transfer. Each write restarts the timer that ends the
// transfer after silenceMax.
type impatient struct {
	io.Writer
	end *time.Timer
}

func (i impatient) Write(b []byte) (int, error) {
	i.end.Reset(silenceMax)
	return i.Writer.Write(b)
}

// fetch stores a group's archive in the temporary file.
func (s *saver) fetch(ctx context.Context, group string) GroupResult {
	return s.spoolFrom(ctx, group, func(ctx context.Context, w io.Writer) (service.SnapshotReport, error) { return s.Backup(ctx, group, w) })
}

func (s *saver) spoolFrom(ctx context.Context, group string, write func(context.Context, io.Writer) (service.SnapshotReport, error)) GroupResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	end := time.AfterFunc(silenceMax, cancel)
	defer end.Stop()
	r := GroupResult{Name: group}
	_, err := s.spool.Seek(0, io.SeekStart)
	if err == nil {
		err = s.spool.Truncate(0)
	}
	if err == nil {
		var rep service.SnapshotReport
		rep, err = write(ctx, impatient{&roomWriter{Writer: s.spool, dir: filepath.Dir(s.spool.Name())}, end})
		r.Number = rep.Number
	}
	if err == nil {
		r.Bytes, err = s.spool.Seek(0, io.SeekCurrent)
	}
	if err == nil {
		_, err = s.spool.Seek(0, io.SeekStart)
	}
	switch {
	case err != nil && ctx.Err() != nil && !end.Stop():
		r.Error = fmt.Sprintf("its leader sent nothing for %s", silenceMax)
	case err != nil:
		r.Error = err.Error()
	}
	return r
}

// isDestroyed reports whether a group no longer exists.
func (s *saver) isDestroyed(ctx context.Context, g service.GroupInfo) bool {
	now, err := s.Groups(ctx)
	return err == nil && !slices.ContainsFunc(now, func(i service.GroupInfo) bool { return i.ID == g.ID })
}

func (s *saver) putJSON(name string, v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return s.put(name, int64(len(b)), bytes.NewReader(b))
}

func (s *saver) put(name string, size int64, r io.Reader) error {
	h := sha256.New()
	err := s.tar.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: size, ModTime: s.Taken.Truncate(time.Second)})
	if err == nil {
		_, err = io.Copy(s.tar, io.TeeReader(io.LimitReader(r, size), h))
	}
	if err != nil {
		return fmt.Errorf("write the backup: %w", err)
	}
	s.sums.WriteString(sumLine(h.Sum(nil), name))
	return nil
}

func sumLine(sum []byte, name string) string { return fmt.Sprintf("%x  %s\n", sum, name) }

// isTransient reports whether a request had no effect, and may succeed a moment later.
func isTransient(err error) bool {
	if engine.HappenedOf(err) != engine.No {
		return false
	}
	switch engine.AsError(err).Code {
	case engine.CodeNotLeader, engine.CodeNoQuorum, engine.CodeStopped, engine.CodeNoSuchGroup, engine.CodeBusy:
		return true
	}
	return false
}
