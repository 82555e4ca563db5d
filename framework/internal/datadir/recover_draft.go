package datadir

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/storage"
)

// How a recovery replaces a replica's directory, so that a crash leaves the old replica or the new.
//
//  1. The draft, groups/UUID.recovering, gets a copy of the replica. The engine recovers the copy.
//     A dry run ends here. Otherwise the draft gets its group.json and is synced.
//  2. groups/UUID is renamed to groups/UUID.before-recovery-TIME. With this the recovery has happened.
//  3. The draft is renamed to groups/UUID.
//
// So a draft beside groups/UUID is only a copy, and a draft without it is the replica.
const (
	draftSuffix = ".recovering"
	keptInfix   = ".before-recovery-"
)

func (d *Dir) draftPath(id engine.UUID) string { return d.GroupPath(id) + draftSuffix }

// keptReplicas returns the directories in which recoveries have kept a group's replica, oldest first.
func (d *Dir) keptReplicas(id engine.UUID) (dirs []string) {
	for _, name := range d.groupDirNames() {
		if strings.HasPrefix(name, id.String()+keptInfix) {
			dirs = append(dirs, d.join(groupsDir, name))
		}
	}
	return dirs
}

// isSwitching reports whether a recovery is between steps 2 and 3.
func (d *Dir) isSwitching(id engine.UUID) bool {
	_, err := d.fs.Lstat(d.GroupPath(id))
	return errors.Is(err, fs.ErrNotExist) && d.exists(filepath.Join(d.draftPath(id), groupFile))
}

// settleRecoveries finishes the interrupted recoveries that have happened, and removes the drafts
// of the others. The caller has locked the data directory.
func (d *Dir) settleRecoveries() error {
	for _, id := range d.groupsWithSuffix(draftSuffix) {
		if !d.isSwitching(id) {
			d.discardDraft(id)
		} else if err := d.renameDurably(d.draftPath(id), d.GroupPath(id)); err != nil {
			return fmt.Errorf("finish an interrupted recovery: %w", err)
		}
	}
	return nil
}

// discardDraft removes a draft, unless it has become the replica.
func (d *Dir) discardDraft(id engine.UUID) {
	if d.isSwitching(id) {
		return
	}
	if err := d.fs.RemoveAll(d.draftPath(id)); err != nil {
		d.log.Warn("the copy that a recovery worked on could not be removed", "err", err)
	}
}

// switchToDraft completes the draft and puts it in the place of the replica, which it renames to "kept".
func (d *Dir) switchToDraft(record Record, kept string) error {
	dir, draft := d.GroupPath(record.Group.ID), d.draftPath(record.Group.ID)
	if err := d.writeWithCopy(filepath.Join(draft, groupFile), record); err != nil {
		return err
	}
	if d.fs == storage.OS { // only real files have owners
		if err := giveToOwnerOf(dir, draft); err != nil {
			return fmt.Errorf("give the recovered replica to the node's user: %w", err)
		}
	}
	if err := storage.SyncTree(d.fs, draft); err != nil {
		return err
	}
	if err := d.renameDurably(dir, kept); err != nil {
		return err
	}
	return d.renameDurably(draft, dir)
}

// copyReplica begins a draft with the replica in a group's directory. It leaves out the machines'
// own data, which may include commands that the group has lost, and all eras but the given ones. The
// first of those must exist. It returns how many bytes the disk could not read.
func (d *Dir) copyReplica(ctx context.Context, from, draft string, eras []uint64) (unreadable int64, err error) {
	if err := d.fs.RemoveAll(draft); err != nil {
		return 0, err
	}
	from, to := filepath.Join(from, replicaDir), filepath.Join(draft, replicaDir)
	if err := errors.Join(d.mkdirTraversable(draft), d.mkdirTraversable(to)); err != nil {
		return 0, err
	}
	if _, err := d.fs.Stat(replica.EraDir(from, eras[0])); err != nil {
		return 0, err
	}
	c := &copier{fs: d.fs, buf: make([]byte, 1<<20)}
	err = c.copyDir(ctx, from, to, func(name string) bool { return replica.IsMachineData(name) || isOtherEra(name, eras) })
	return c.unreadable, err
}

// copier copies files from a disk that may be failing. It follows symbolic links, because the
// engine must not reach the original through the copy.
type copier struct {
	fs         storage.FS
	buf        []byte
	unreadable int64 // bytes
}

func (c *copier) copyDir(ctx context.Context, from, to string, skip func(name string) bool) error {
	entries, err := c.fs.List(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if skip != nil && skip(e.Name()) {
			continue
		}
		from, to := filepath.Join(from, e.Name()), filepath.Join(to, e.Name())
		info, err := c.fs.Stat(from)
		switch {
		case err != nil:
		case info.IsDir():
			if err = c.fs.Mkdir(to, 0o700); err == nil {
				err = c.copyDir(ctx, from, to, nil)
			}
		case info.Mode().IsRegular():
			err = c.copyFile(ctx, from, to, info.Size())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *copier) copyFile(ctx context.Context, from, to string, size int64) error {
	src, err := storage.Open(c.fs, from)
	if err != nil {
		return err
	}
	defer src.Close()
	dst, err := storage.Create(c.fs, to)
	if err != nil {
		return err
	}
	return errors.Join(c.copyBytes(ctx, writerFor(dst, size), src, size), dst.Close())
}

// writerFor returns a writer that fills a new file. More than half of a log is room for later entries, and a group has no
// quorum while it is copied. So where the file system can reserve disk space, zeros are not written.
func writerFor(file *storage.Stream, size int64) io.Writer {
	if r, ok := file.File.(interface{ Reserve(n int64) error }); ok && r.Reserve(size) == nil {
		return &zeroSkipper{file: file}
	}
	return file // if the disk is full, its writes say so
}

// A zeroSkipper writes from the start of a file that has only zeros.
type zeroSkipper struct {
	file io.WriterAt
	at   int64
}

func (w *zeroSkipper) Write(b []byte) (n int, err error) {
	if n = bytes.Count(b, []byte{0}); n < len(b) {
		n, err = w.file.WriteAt(b, w.at)
	}
	w.at += int64(n)
	return n, err
}

// diskBlockBytes is the unit in which a disk fails to read.
const diskBlockBytes = 4 << 10

// copyBytes writes zeros for each block that cannot be read. The engine's checksums then find the damage.
func (c *copier) copyBytes(ctx context.Context, dst io.Writer, src io.ReaderAt, size int64) error {
	for at := int64(0); at < size; {
		if err := ctx.Err(); err != nil {
			return err
		}
		b := c.buf[:min(int64(len(c.buf)), size-at)]
		n, err := src.ReadAt(b, at)
		switch {
		case n == len(b):
		case !errors.Is(err, syscall.EIO):
			return err
		default:
			b = b[:min(len(b), n+diskBlockBytes-int((at+int64(n))%diskBlockBytes))]
			if _, err := src.ReadAt(b[n:], at+int64(n)); err != nil { // the bad block may be a later one
				clear(b[n:])
				c.unreadable += int64(len(b) - n)
			}
		}
		if _, err := dst.Write(b); err != nil {
			return err
		}
		at += int64(len(b))
	}
	return nil
}
