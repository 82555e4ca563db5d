package journal

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"

	"github.com/diarchy/diarchy/storage/internal/twin"
	"github.com/diarchy/diarchy/storage/sharedlog"
)

// A journal that was not closed cleanly may still be attached to a shared log (shared.go). This file writes the shared
// log's backlog to its segments, and decides what follows if there is none.

// ApplyBacklog writes to the closed journal in dir what the backlog has for it. If the journal is then complete,
// ApplyBacklog detaches it, so that it can be opened without the shared log. It does nothing if the backlog does not
// know the journal, or if Open would refuse the directory, as one without a journal.
func ApplyBacklog(fsys FS, dir string, b *sharedlog.Backlog) error {
	c := &Config{FS: fsys, Dir: dir}
	err := c.applyBacklog(b)
	isRefused := errors.Is(err, ErrFormatDamaged) || errors.Is(err, ErrBootDamaged) || errors.Is(err, ErrVersion) || errors.Is(err, syscall.ENOTDIR)
	if err == nil || isRefused && !errors.Is(err, twin.ErrUnreadable) {
		return nil
	}
	return fmt.Errorf("journal: apply the shared log to %s: %w", dir, err)
}

func (c *Config) applyBacklog(b *sharedlog.Backlog) (err error) {
	if err := c.readOwner(); err != nil {
		return err
	}
	seed := seedOf(c.Cluster, c.Group, c.Replica)
	// The first look is without the lock, which most journals of a running node hold.
	file, state, err := c.readBoot(seed)
	if err != nil {
		return err
	}
	_ = file.Close()
	if _, known := b.Of(state.attached); !known {
		return nil
	}
	held, err := c.lock()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, held.Close()) }()
	if file, state, err = c.readBoot(seed); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	if isComplete, err := c.redo(&state, b); err != nil || !isComplete {
		return err
	}
	state.attached = sharedlog.ID{}
	return file.Write(state.append(nil))
}

// readOwner sets the fields that name the directory's owner.
func (c *Config) readOwner() error {
	t, payload, err := twin.Open(c.FS, filepath.Join(c.Dir, formatName), formatLayout, ErrFormatDamaged)
	if err != nil {
		return err
	}
	_ = t.Close()
	found, err := decodeFormat(payload)
	c.Cluster, c.Group, c.Replica, c.Node = found.Cluster, found.Group, found.Replica, found.Node
	return err
}

// redo makes the backlog's writes durable in the segments. It reports whether these then have every write that the
// shared log has made durable.
func (c *Config) redo(state *boot, b *sharedlog.Backlog) (isComplete bool, err error) {
	writes, known := b.Of(state.attached)
	for len(writes) > 0 && writes[0].Pos < state.first {
		writes = writes[1:] // trimmed
	}
	isComplete = known && b.Damage() == nil
	if len(writes) == 0 {
		return isComplete, nil
	}
	segs, _, err := c.openSegments(state)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer closeAll(segs)
	written := 0
	for _, g := range segs {
		var own []sharedlog.Write
		for _, w := range writes {
			if w.Pos >= g.base+block && w.Pos < g.end() && uint64(len(w.Data)) <= g.end()-w.Pos {
				own = append(own, w)
			}
		}
		if err := g.redo(own); err != nil {
			return false, fmt.Errorf("%s: %w", segmentName(c.Dir, g.base), err)
		}
		written += len(own)
	}
	if written < len(writes) {
		return false, errEndFileMissing // so the shared log keeps the writes, in case the file is put back
	}
	return isComplete, nil
}

// redo makes writes durable, which are in ascending order. It writes only the blocks that differ: a block may also have
// durable bytes that the shared log does not have, and a power cut during the write could destroy them. For the same
// reason it stops at an unreadable block.
func (g *segment) redo(writes []sharedlog.Write) error {
	if len(writes) == 0 {
		return nil
	}
	for len(writes) > 0 {
		n, from, to := 0, writes[0].Pos/block*block, uint64(0)
		for ; n < len(writes) && (n == 0 || writes[n].Pos <= to); n++ {
			to = max(to, roundUp(writes[n].Pos+uint64(len(writes[n].Data)), block))
		}
		found := make([]byte, to-from)
		g.f.Uncache(int64(from-g.base), int64(len(found)))
		if unreadable := g.read(found, from-g.base); len(unreadable) > 0 {
			return errEndUnreadable
		}
		wanted := bytes.Clone(found)
		for _, w := range writes[:n] {
			overlay(wanted, from, w)
		}
		if err := g.writeChanged(found, wanted, from-g.base); err != nil {
			return err
		}
		writes = writes[n:]
	}
	return g.f.Sync()
}

// writeChanged writes the runs of blocks in which "wanted" differs from "found".
func (g *segment) writeChanged(found, wanted []byte, off uint64) error {
	for begin := 0; begin < len(wanted); begin += block {
		end := begin
		for end < len(wanted) && !bytes.Equal(found[end:end+block], wanted[end:end+block]) {
			end += block
		}
		if end > begin {
			if _, err := g.f.WritevAt([][]byte{wanted[begin:end]}, int64(off)+int64(begin)); err != nil {
				return err
			}
		}
		begin = end
	}
	return nil
}

// applyOwnBacklog is the step of Open for a journal that is attached. The opening's write of the boot file detaches it.
func (o *opening) applyOwnBacklog() error {
	if o.boot.attached == (sharedlog.ID{}) {
		return nil
	}
	var b *sharedlog.Backlog
	if o.c.SharedLog != nil {
		b = o.c.SharedLog.Backlog()
	}
	isComplete, err := o.c.redo(&o.boot, b)
	switch {
	case errors.Is(err, errEndUnreadable):
		o.endLost = errEndUnreadable
	case errors.Is(err, errEndFileMissing):
		o.endLost = errEndFileMissing
	case err != nil:
		return fmt.Errorf("apply the shared log: %w", err)
	case !isComplete:
		o.endLost = errEndNotShared
	}
	return nil
}

// sharedLogAbove returns the backlog of the node whose directory contains dir, or nil.
func sharedLogAbove(fsys FS, dir string) (*sharedlog.Backlog, error) {
	const depthMax = 8
	for range depthMax {
		dir = filepath.Join(dir, "..")
		if b, err := sharedlog.Read(fsys, dir); b != nil || err != nil && !errors.Is(err, fs.ErrPermission) {
			return b, err
		}
	}
	return nil, nil
}
