package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/base/files/durable"
	"github.com/diarchy/diarchy/internal/base/files/glob"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// Store is a place for backups. It ignores files that are not named like a backup.
type Store interface {
	// List returns the backups, oldest first.
	List(ctx context.Context) ([]File, error)
	// Folder returns the first objects and folders in a folder whose names sort after the given one: at least
	// listPage, unless there are no more. See archive.Store.
	Folder(ctx context.Context, folder, after string) ([]archive.Object, error)
	// Put moves a local file in TempDir into the store.
	Put(ctx context.Context, path, name string) error
	Open(ctx context.Context, name string) (io.ReadSeekCloser, error)
	Remove(ctx context.Context, name string) error
	// Location returns the path or address under which users find a backup.
	Location(name string) string
	// TempDir is the local directory in which a backup is written before Put moves it into the
	// store.
	TempDir() string
}

// SaveTo saves a cluster into a store. If some groups could not be saved, the file is kept
// as incomplete: see Summary.Missing. SaveTo fails if a step stalls (see watch).
func SaveTo(ctx context.Context, c Cluster, s Store, o SaveOptions) (File, *Summary, error) {
	writing := "write the backup in " + s.TempDir()
	got, err := watch(ctx, writing, func(ctx context.Context) (saved, error) {
		f, sum, err := saveTo(ctx, watchedCluster{c, writing}, s, o)
		return saved{f, sum}, err
	})
	return got.file, got.sum, err
}

type saved struct {
	file File
	sum  *Summary
}

func saveTo(ctx context.Context, c Cluster, s Store, o SaveOptions) (File, *Summary, error) {
	removeLeftovers(s.TempDir())
	o.TempDir = s.TempDir()
	tmp, err := os.CreateTemp(s.TempDir(), "diarchy-*"+partialExt)
	if err != nil {
		return File{}, nil, fmt.Errorf("write the backup: %w", err)
	}
	defer os.Remove(tmp.Name())
	defer tmp.Close()
	names, room := &namer{Cluster: c}, &roomWriter{Writer: tmp, dir: s.TempDir()}
	sum, err := Save(ctx, names, writerFunc(func(b []byte) (int, error) {
		expect(ctx, "", stallMax)
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		return room.Write(b)
	}), o)
	if err != nil {
		return File{}, nil, err
	}
	info, err := tmp.Stat()
	expect(ctx, "", quietMax)
	if err = errors.Join(err, tmp.Sync(), tmp.Close(), ctx.Err()); err != nil {
		return File{}, nil, fmt.Errorf("write the backup: %w", err)
	}
	expect(ctx, "", stallMax)
	f := names.file(sum, info.Size())
	if o.Try != nil {
		f.Load = sum.load()
	}
	if o.isEmptied && f.Complete && f.Load != Unloadable && !sum.hasData() {
		f.Load = Empty
	}
	if f.Load != "" {
		if err := putMark(ctx, s, f, sum); err != nil {
			return File{}, nil, fmt.Errorf("store the backup: %w", err)
		}
	}
	if err := s.Put(ctx, tmp.Name(), f.Name); err != nil { // the mark stays, since the backup may have arrived
		return File{}, nil, fmt.Errorf("store the backup: %w", err)
	}
	return f, sum, nil
}

// leftoverAge is the age at which a temporary file cannot belong to a running Save.
const leftoverAge = 24 * time.Hour

func removeLeftovers(dir string) {
	for _, path := range glob.In(dir, "diarchy-*"+partialExt) {
		if info, err := os.Stat(path); err == nil && time.Since(info.ModTime()) > leftoverAge {
			_ = os.Remove(path)
		}
	}
}

// Newest returns the newest complete backup.
func Newest(files []File) (File, bool) {
	for _, f := range slices.Backward(files) {
		if f.Complete {
			return f, true
		}
	}
	return File{}, false
}

// Keep says which backups to keep. Last is how many of the newest backups are kept. All
// backups that are younger than For are kept too. The zero Keep keeps all backups. An incomplete
// backup is an exception: it is deleted as soon as a newer backup replaces it (see expired).
type Keep struct {
	Last int
	For  time.Duration
}

// Span returns about how far back the backups of a schedule reach, or 0 if all are kept. It is at least the time
// between two backups, because only these prune.
func (k Keep) Span(times cron.Schedule, now time.Time) time.Duration {
	if k == (Keep{}) {
		return 0
	}
	const stepsMax = 1000
	count := max(k.Last, 1)
	steps, first := min(count, stepsMax), times.Next(now)
	last := first
	for range steps {
		last = times.Next(last)
	}
	byCount := min(float64(last.Sub(first))*float64(count)/float64(steps), math.MaxInt64/2)
	return max(k.For, time.Duration(byCount))
}

// expired returns the backups to delete. The newest complete backup always stays. An
// incomplete backup is deleted if there is a newer complete backup, or a newer incomplete backup of
// the same day.
//
// A backup that cannot be loaded does not count among those to keep. While a group counts as failed, all backups stay:
// each has all groups, and any may have the last state of one that can be loaded. An Empty backup does not count
// towards Last either.
func (k Keep) expired(files []File, now time.Time) []File {
	if newestMarked(files).Load == Unloadable {
		return nil
	}
	const day = 24 * time.Hour
	var out []File
	var lastDay time.Time // the day of the incomplete backup that the loop saw before this one
	complete, incomplete, empty := 0, 0, 0
	for _, f := range slices.Backward(files) {
		young := k.For > 0 && now.Sub(f.Taken) < k.For
		if f.Load == Empty && k.Last > 0 {
			if complete+empty > 0 && !young {
				out = append(out, f)
			}
			empty++
			continue
		}
		count := &complete
		if !f.Complete {
			if complete > 0 || f.Taken.Truncate(day).Equal(lastDay) {
				out = append(out, f)
				continue
			}
			lastDay, count = f.Taken.Truncate(day), &incomplete
		}
		if k != (Keep{}) && *count >= max(1, k.Last) && !young {
			out = append(out, f)
		}
		if f.Load != Unloadable {
			*count++
		}
	}
	return out
}

// horizon returns the oldest time that is kept, among backups that were pruned. It is zero if all are.
func (k Keep) horizon(kept []File, now time.Time) (oldest time.Time) {
	if i := slices.IndexFunc(kept, func(f File) bool { return f.Complete }); i >= 0 && k != (Keep{}) {
		if oldest = kept[i].Taken; now.Add(-k.For).Before(oldest) {
			return now.Add(-k.For)
		}
	}
	return oldest
}

// listOf lists the backups of one cluster. It leaves out backups whose date is more than
// clockErrorMax in the future, because they come from a node with a wrong clock. They would delay
// the next backup until that date, and Prune would keep them instead of newer backups.
func listOf(ctx context.Context, s Store, cluster string, now time.Time) ([]File, error) {
	files, err := watch(ctx, "list the backups in "+s.Location(""), s.List)
	tag := tagOf(cluster)
	return slices.DeleteFunc(files, func(f File) bool { return tagOf(f.Cluster) != tag || f.Taken.After(now.Add(clockErrorMax)) }), err
}

const clockErrorMax = time.Hour

// ClockIsFit reports whether this computer's clock is near enough to the cluster's time for scheduled backups.
// By a clock that is far ahead, all earlier backups would be old enough to be deleted.
func ClockIsFit(cluster time.Time) bool { return time.Since(cluster).Abs() <= clockErrorMax }

// Prune deletes the backups of one cluster that need not be kept, and returns them. A backup that
// the store refuses to delete, perhaps because it is locked, does not keep Prune from the others.
func Prune(ctx context.Context, s Store, cluster string, k Keep, now time.Time) ([]File, error) {
	return watch(ctx, "delete old backups", func(ctx context.Context) (gone []File, err error) {
		files, err := listOf(ctx, s, cluster, now)
		if err != nil {
			return nil, err
		}
		expired := k.expired(files, now)
		for _, f := range expired {
			if ctx.Err() != nil {
				return gone, ctx.Err()
			}
			expect(ctx, "delete "+s.Location(f.Name), stallMax)
			if failure := s.Remove(ctx, f.Name); failure != nil {
				err = failure
				continue
			}
			if gone = append(gone, f); f.Load != "" {
				_ = s.Remove(ctx, f.markName()) // a mark without its backup means nothing
			}
		}
		if err != nil {
			err = fmt.Errorf("%d of %d old backups are left, such as: %w", len(expired)-len(gone), len(expired), err)
		}
		return gone, err
	})
}

// Dir is a store in a directory.
type Dir string

var _ Store = Dir("")

// List implements Store.
func (d Dir) List(context.Context) ([]File, error) {
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return nil, fmt.Errorf("list the backups: %w", err)
	}
	var out []File
	found := marks{}
	for _, e := range entries {
		found.add(e.Name())
		f, ok := parseName(e.Name())
		info, err := e.Info()
		if !ok || errors.Is(err, fs.ErrNotExist) || !e.Type().IsRegular() {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("list the backups: %w", err)
		}
		f.Size = info.Size()
		out = append(out, f)
	}
	found.apply(out)
	arrange(out)
	return out, nil
}

// Others describes the archives in the directory that List leaves out, such as backups whose names
// the user has chosen.
func (d Dir) Others() []string {
	entries, _ := os.ReadDir(string(d)) // List reports the error
	var out []string
	for _, e := range entries {
		if _, listed := parseName(e.Name()); listed || filepath.Ext(e.Name()) == partialExt {
			continue
		}
		if err := Describe(d.Location(e.Name())); err != nil {
			out = append(out, err.Error())
		}
	}
	return out
}

// Describe is for commands that cannot use a file. If the file is one of Diarchy's archives, it
// returns an error that says which, and which commands take it. Otherwise it returns nil.
func Describe(path string) error {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() { // opening a pipe would block
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	head, _ := io.ReadAll(io.LimitReader(f, headBytes))
	if what, _ := replica.DescribeFile(head); what != "" {
		return fmt.Errorf("%s is %s", path, what)
	}
	return nil
}

// Put implements Store.
func (d Dir) Put(_ context.Context, path, name string) error {
	if err := d.makeFolders(name); err != nil {
		return err
	}
	if err := os.Rename(path, d.Location(name)); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(d.Location(name)))
}

// Open implements Store.
func (d Dir) Open(_ context.Context, name string) (io.ReadSeekCloser, error) {
	return os.Open(d.Location(name))
}

// Remove implements Store.
func (d Dir) Remove(_ context.Context, name string) error {
	err := os.Remove(d.Location(name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// Location implements Store.
func (d Dir) Location(name string) string { return filepath.Join(string(d), name) }

// TempDir implements Store. It returns the store's own directory, because Put can rename a
// file only within one file system.
func (d Dir) TempDir() string { return string(d) }
