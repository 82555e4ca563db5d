package journal

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/storage/internal/twin"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Create does the same as Format and then Open, but with fewer syncs. This matters to nodes that
// create thousands of groups.
func Create(c Config, rec *vsr.Record) (*Journal, Found, error) {
	c.Plain = false
	return c.create(vsrwire.AppendRecord(nil, rec))
}

// CreatePlain does the same as FormatPlain and then Open, but with fewer syncs.
func CreatePlain(c Config, record []byte) (*Journal, Found, error) {
	c.Plain = true
	return c.create(record)
}

func (c *Config) create(record []byte) (*Journal, Found, error) {
	c.setDefaults()
	if err := c.check(); err != nil {
		return nil, Found{}, err
	}
	held, err := c.lockNew()
	if err != nil {
		return nil, Found{}, fmt.Errorf("journal: create %s: %w", c.Dir, err)
	}
	o := &opening{c: c, began: time.Now()}
	o.onError(func() { _ = held.Close() })
	j, found, err := o.create(record)
	if err != nil {
		o.cleanup()
		return nil, Found{}, fmt.Errorf("journal: create %s: %w", c.Dir, err)
	}
	j.dirLock = held
	j.begin()
	return j, found, nil
}

// create does the same as the method open, but for a directory that has no journal yet. It
// also writes the first files.
func (o *opening) create(record []byte) (*Journal, Found, error) {
	c := o.c
	o.setSeeds()
	o.boot = boot{firstSeq: 1}
	if err := o.readData(); err != nil { // there are only files that an interrupted Format has left
		return nil, Found{}, err
	}
	o.countOpening()
	files, err := c.makeFiles(record, &o.boot)
	if err != nil {
		return nil, Found{}, err
	}
	o.record, o.bootTwin = files.record, files.boot
	o.onError(func() { _ = files.close() })
	var rec *vsr.Record
	if !c.Plain {
		if rec, _, err = vsrwire.DecodeRecord(record); err != nil {
			return nil, Found{}, fmt.Errorf("decode the first view record: %w", err)
		}
	}
	return o.finish(rec, record)
}

// lockNew creates the directories of a replica, and locks them. It refuses a directory that has, or
// had, a replica.
func (c *Config) lockNew() (io.Closer, error) {
	for _, d := range []string{c.Dir, filepath.Join(c.Dir, logDir), filepath.Join(c.Dir, snapDir)} {
		if err := c.FS.MkdirAll(d); err != nil {
			return nil, err
		}
	}
	held, err := c.lock()
	if err != nil {
		return nil, err
	}
	if err := c.checkFormattable(); err != nil {
		return nil, errors.Join(err, held.Close())
	}
	c.avoidCopies()
	return held, nil
}

// newFiles are the files that a new directory begins with, except the format file.
type newFiles struct{ record, boot *twin.File }

func (f *newFiles) close() error { return errors.Join(f.record.Close(), f.boot.Close()) }

// makeFiles writes the first files. They are durable when it returns.
func (c *Config) makeFiles(record []byte, first *boot) (files newFiles, err error) {
	seed := seedOf(c.Cluster, c.Group, c.Replica)
	if files.record, err = twin.Create(c.FS, filepath.Join(c.Dir, recordName), recordLayout(c.recordSlot(), seed), record); err != nil {
		return files, fmt.Errorf("write the view record: %w", err)
	}
	if files.boot, err = twin.Create(c.FS, filepath.Join(c.Dir, bootName), bootLayout(seed), first.append(nil)); err != nil {
		return files, errors.Join(fmt.Errorf("write the boot counter: %w", err), files.record.Close())
	}
	if err := c.makeFormatFile(&files); err != nil {
		return files, errors.Join(err, files.close())
	}
	return files, nil
}

// makeFormatFile makes the first files durable, and then creates the format file.
func (c *Config) makeFormatFile(files *newFiles) error {
	tmp := filepath.Join(c.Dir, formatName+tmpSuffix)
	format, err := twin.Create(c.FS, tmp, formatLayout, appendFormat(nil, c))
	if err != nil {
		return fmt.Errorf("write the format mark: %w", err)
	}
	// All files are written before the first sync, because that sync makes most of their metadata
	// durable at once.
	err = errors.Join(files.record.Raw.Sync(), files.boot.Raw.Sync(), format.Raw.Sync(), format.Close())
	if err != nil {
		return err
	}
	if err := c.FS.SyncDir(c.Dir); err != nil {
		return err // the format file must appear after the other files are durable, because it shows that they are complete
	}
	if err := c.FS.Rename(tmp, filepath.Join(c.Dir, formatName)); err != nil {
		return err
	}
	return c.syncNames()
}
