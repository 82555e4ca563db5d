package feed

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/bulky"
	"github.com/diarchy/diarchy/storage"
)

// Durable is a Machine that appends each state to a file. It syncs only a restore, so a power cut can take it back.
type Durable struct {
	*Machine
	Version string
	// AfterCommit is called between a batch's write and its results. An error is the machine's death.
	AfterCommit func(context.Context) error
	// DatabaseBytes is the size of a further file, of which a restore needs two. With 0 there is none.
	DatabaseBytes int64

	fs   storage.FS
	dir  string
	file storage.File
}

// A record has a sector of its own, and begins with its checksum. The last one that is whole counts.
type record struct {
	State state
	Host  []byte
}

const recordBytes, checksumBytes = 512, 8

func withChecksum(text []byte) []byte {
	return fmt.Appendf(nil, "%08x%s", crc32.ChecksumIEEE(text), text)
}

// UseDir is the method by which a replica gives a machine a directory on any file system.
func (m *Durable) UseDir(fs storage.FS, dir string) { m.fs, m.dir = fs, dir }

// Open implements fsm.Machine.
func (m *Durable) Open(ctx context.Context) (o fsm.Opened, err error) {
	name := filepath.Join(m.dir, "feed")
	if m.file, err = m.fs.OpenFile(name, os.O_RDWR|os.O_CREATE); err != nil {
		return o, err
	}
	all, err := storage.ReadFile(m.fs, name)
	var last record
	for ; err == nil && len(all) >= recordBytes; all = all[recordBytes:] {
		if text := all[checksumBytes:recordBytes]; bytes.HasPrefix(all, withChecksum(text)) {
			err = json.Unmarshal(text, &last)
		}
	}
	if err := errors.Join(err, m.withDatabase(bulky.Database.Open), m.fs.SyncDir(m.dir)); err != nil {
		return o, err
	}
	m.state = last.State
	o, err = m.Machine.Open(ctx)
	o.Version, o.Host, o.Capabilities.Durable = m.Version, last.Host, true
	return o, err
}

func (m *Durable) withDatabase(do func(bulky.Database) error) error {
	if m.DatabaseBytes == 0 {
		return nil
	}
	return do(bulky.Database{FS: m.fs, Dir: m.dir, Bytes: m.DatabaseBytes})
}

func (m *Durable) store(host []byte) error {
	text, _ := json.Marshal(record{m.state, host}) // it has only text, numbers and bytes
	size, err := m.file.Size()
	if err == nil {
		_, err = m.file.WriteAt(withChecksum(fmt.Appendf(nil, "%-*s", recordBytes-checksumBytes, text)), size/recordBytes*recordBytes)
	}
	return err
}

// Apply implements fsm.Machine.
func (m *Durable) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	if err := m.withDatabase(bulky.Database.Ensure); err != nil {
		return err
	}
	return errors.Join(m.Machine.Apply(ctx, b, results), m.store(b.Host), m.AfterCommit(ctx))
}

// Restore implements fsm.Machine.
func (m *Durable) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if err := m.Machine.Restore(ctx, info, r); err != nil {
		return err
	}
	if err := m.withDatabase(bulky.Database.Replace); err != nil {
		return err
	}
	return errors.Join(m.store(info.Host), m.file.Sync())
}

// Close implements fsm.Machine.
func (m *Durable) Close() error {
	if m.file == nil {
		return nil
	}
	return m.file.Close()
}
