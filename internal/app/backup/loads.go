package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A scheduled backup counts once it has been loaded. Each group's archive is tried before it is encrypted, and the
// outcome is stored beside the backup, in the name of a small file: its mark. So a listing shows it without a key, and the
// next leader finds it.
//
//	diarchy-20261220T030000Z-1a2b3c4d.backup.loaded
//
// The mark names the groups that have failed. It has no reasons, because they may quote data. A group that has failed
// counts as failed in later backups too, until it is loaded: its older backups must outlast nights without room.

// A Load is the outcome of a backup's trial. It is empty for a backup without a mark.
type Load string

// The outcomes, from the best to the worst.
const (
	Empty      Load = "empty"      // no group has data
	Loaded     Load = "loaded"     // every group in it was loaded
	Untried    Load = "untried"    // some group was not tried
	Unloadable Load = "unloadable" // some group has failed
)

var loads = []Load{Empty, Loaded, Untried, Unloadable}

func (f File) markName() string { return f.Name + "." + string(f.Load) }

// marks collects the outcomes among the names in a store, by the name of their backup.
type marks map[string]Load

func (m marks) add(name string) {
	ext := filepath.Ext(name)
	backup, load := strings.TrimSuffix(name, ext), Load(strings.TrimPrefix(ext, "."))
	if slices.Index(loads, load) > slices.Index(loads, m[backup]) {
		m[backup] = load
	}
}

func (m marks) apply(files []File) {
	for i := range files {
		files[i].Load = m[files[i].Name]
	}
}

// newestMarked returns the newest backup with a mark, or the zero File.
func newestMarked(files []File) File {
	for _, f := range slices.Backward(files) {
		if f.Load != "" {
			return f
		}
	}
	return File{}
}

// A Trial loads the archive of a group on a spare machine. It is framework.Node.TryBackup.
type Trial func(ctx context.Context, group engine.UUID, archive io.ReaderAt, size int64) (failure string, _ error)

// try notes in a group's result what becomes of its archive, which is in the spool.
func (s *saver) try(ctx context.Context, g service.GroupInfo, r *GroupResult) {
	if s.options.Try == nil || g.System || r.Destroyed { // the nodes need no machine to read the group system
		return
	}
	if r.Error == "" {
		var err error
		if r.Unloadable, err = s.runTrial(ctx, g, r.Bytes); err != nil {
			r.NotTried = err.Error()
		}
		r.Loaded = err == nil && r.Unloadable == ""
	}
	isGroup := func(u service.UnloadableBackup) bool { return u.ID == g.ID }
	if !r.Loaded && r.Unloadable == "" && slices.ContainsFunc(s.options.Unloadable, isGroup) {
		r.Unloadable = "an earlier backup has failed, and this one was not tried: " + r.NotTried + r.Error
	}
}

// runTrial gives up a trial that stands still, so that a machine which hangs costs no backup.
func (s *saver) runTrial(ctx context.Context, g service.GroupInfo, size int64) (failure string, _ error) {
	defer expect(ctx, "write the backup", stallMax)
	trial, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	type outcome struct {
		failure string
		err     error
	}
	ended, progress := make(chan outcome, 1), make(chan struct{}, 1)
	go func() {
		failure, err := s.options.Try(trial, g.ID, readerAtFunc(func(b []byte, at int64) (int, error) {
			if trial.Err() != nil { // the spool may have the next group by now
				return 0, context.Cause(trial)
			}
			select {
			case progress <- struct{}{}:
			default:
			}
			return s.spool.ReadAt(b, at)
		}), size)
		ended <- outcome{failure, err}
	}()
	for {
		expect(ctx, "load group "+g.Name, quietMax)
		select {
		case <-progress:
		case o := <-ended:
			return o.failure, o.err
		case <-time.After(silenceMax):
			return "", fmt.Errorf("the spare machine has shown no progress for %s", silenceMax)
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
}

type readerAtFunc func([]byte, int64) (int, error)

func (f readerAtFunc) ReadAt(b []byte, at int64) (int, error) { return f(b, at) }

// unloadable returns the groups that count as failed.
func (s *Summary) unloadable() (groups []service.UnloadableBackup) {
	for i, r := range s.Saved {
		if r.Unloadable != "" {
			groups = append(groups, service.UnloadableBackup{ID: s.Groups[i].ID, Group: r.Name, Why: r.Unloadable})
		}
	}
	return groups
}

func (s *Summary) load() Load {
	switch {
	case s.unloadable() != nil:
		return Unloadable
	case slices.ContainsFunc(s.Saved, func(r GroupResult) bool { return r.NotTried != "" }):
		return Untried
	}
	return Loaded
}

// hasData reports whether a group other than the system group has executed a command.
func (s *Summary) hasData() bool {
	return slices.ContainsFunc(s.Saved, func(r GroupResult) bool { return r.Name != service.SystemGroup && r.Number > 0 })
}

type markContent struct {
	Unloadable []service.UnloadableBackup `json:"unloadable,omitempty"`
}

// markBytesMax is enough for the ids and names of all groups.
const markBytesMax = 4 << 20

// putMark must come before the backup is stored, so that one which has failed is never without it.
func putMark(ctx context.Context, s Store, f File, sum *Summary) error {
	content := markContent{sum.unloadable()}
	for i := range content.Unloadable {
		content.Unloadable[i].Why = ""
	}
	tmp, err := os.CreateTemp(s.TempDir(), "diarchy-*"+partialExt)
	if err != nil {
		return err
	}
	defer os.Remove(tmp.Name())
	if err := errors.Join(json.NewEncoder(tmp).Encode(content), tmp.Sync(), tmp.Close()); err != nil {
		return err
	}
	return s.Put(ctx, tmp.Name(), f.markName())
}

// readMark returns the groups that count as failed in a backup.
func readMark(ctx context.Context, s Store, f File) ([]service.UnloadableBackup, error) {
	r, err := s.Open(ctx, f.markName())
	if err != nil {
		return nil, err
	}
	defer r.Close()
	var content markContent
	if err := json.NewDecoder(io.LimitReader(r, markBytesMax)).Decode(&content); err != nil {
		return nil, err
	}
	return content.Unloadable, nil
}

// WarnOfMark returns a warning if the backup at a location, as OpenFile has returned it, is marked as unloadable. Otherwise, and
// if its place cannot be listed, it returns "".
//
// Such a backup is still the one to begin with: it has the newest state of all other groups, and the machine may have been mended.
func WarnOfMark(ctx context.Context, location string, o S3Options) string {
	place, name := filepath.Split(location)
	s, err := OpenStore(cmp.Or(place, "."), o)
	if _, ok := parseName(name); !ok || err != nil {
		return ""
	}
	files, _ := s.List(ctx)
	i := slices.IndexFunc(files, func(f File) bool { return f.Name == name })
	if i < 0 || files[i].Load != Unloadable {
		return ""
	}
	failed, _ := readMark(ctx, s, files[i])
	var names []string
	for _, u := range failed {
		names = append(names, u.Group)
	}
	text := fmt.Sprintf("%s is marked as unloadable: %s has failed its trial. ",
		location, cmp.Or(strings.Join(names, ", "), "a group"))
	earlier := slices.DeleteFunc(OfCluster(files[:i], files[i].Cluster), func(f File) bool { return f.Load == Unloadable })
	if f, ok := Newest(earlier); ok {
		return text + "Restore that with --group from the newest backup without that mark: " + s.Location(f.Name)
	}
	return text + "No earlier backup there is complete and without that mark"
}

// unloadableIn returns the groups that count as failed according to a store. If their mark cannot be read, all do.
func unloadableIn(ctx context.Context, s Store, files []File, groups []service.GroupInfo) (found []service.UnloadableBackup) {
	f := newestMarked(files)
	if f.Load != Unloadable {
		return nil
	}
	found, err := readMark(ctx, s, f)
	if err == nil {
		return found
	}
	for _, g := range groups {
		if !g.System {
			why := fmt.Sprintf("it may be another group's, since %s cannot be read: %v", s.Location(f.markName()), err)
			found = append(found, service.UnloadableBackup{ID: g.ID, Group: g.Name, Why: why})
		}
	}
	return found
}
