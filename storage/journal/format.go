package journal

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/diarchy/diarchy/internal/protocol/vsrwire"
	"github.com/diarchy/diarchy/storage/internal/twin"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

const formatSlot = block

var formatLayout = twin.Layout{Slot: formatSlot, Kind: twin.JournalFormat}

func recordLayout(slot int64, seed uint64) twin.Layout {
	return twin.Layout{Slot: slot, Kind: twin.JournalRecord, Seed: seed}
}

// Limits of the format file's fields.
const (
	nodeMax     = 1024
	pipelineMax = 4000 // the view record has up to two headers more than this, and the wire format limits their number
)

// recordSlot is the size of one copy of the view record. It has room for the largest
// membership and a full pipeline of headers, or for the largest plain record (see
// FormatPlain).
func (c *Config) recordSlot() int64 {
	if c.Plain {
		return block
	}
	return int64(roundUp(288<<10+uint64(c.PipelineMax+2)*(vsrwire.HeaderSize+1), block))
}

// PlainRecordMax is the largest size of a plain record, in bytes.
const PlainRecordMax = block - twin.HeadSize

// Flags of the format file.
const (
	formatMemory = 1
	formatPlain  = 2
)

// appendFormat encodes the format file, which names the owner of the directory.
func appendFormat(b []byte, c *Config) []byte {
	flags := uint32(0)
	if c.Memory {
		flags |= formatMemory
	}
	if c.Plain {
		flags |= formatPlain
	}
	b = le.AppendUint32(b, Version)
	b = le.AppendUint32(b, flags)
	b = append(append(b, c.Cluster[:]...), c.Group[:]...)
	b = le.AppendUint64(b, uint64(c.Replica))
	b = le.AppendUint32(b, uint32(c.PipelineMax))
	b = le.AppendUint32(b, uint32(c.BatchBytesMax))
	b = le.AppendUint32(b, uint32(len(c.Node)))
	return append(b, c.Node...)
}

const formatHead = 60

// decodeFormat decodes the format file. It does not check whether the file belongs to
// the expected cluster, group and replica.
func decodeFormat(b []byte) (c Config, err error) {
	if len(b) < 4 {
		return c, ErrFormatDamaged
	}
	if v := le.Uint32(b); v != Version {
		return c, fmt.Errorf("found version %d, expected %d: %w", v, Version, ErrVersion)
	}
	if len(b) < formatHead || le.Uint32(b[4:])&^(formatMemory|formatPlain) != 0 || int(le.Uint32(b[56:])) != len(b)-formatHead {
		return c, ErrFormatDamaged
	}
	return Config{
		Memory: le.Uint32(b[4:])&formatMemory != 0, Plain: le.Uint32(b[4:])&formatPlain != 0,
		Cluster: [16]byte(b[8:24]), Group: [16]byte(b[24:40]), Replica: vsr.ID(le.Uint64(b[40:])),
		PipelineMax: int(le.Uint32(b[48:])), BatchBytesMax: int(le.Uint32(b[52:])), Node: string(b[formatHead:]),
	}, nil
}

// idText spells the id of a cluster or group as the node's log and status do.
func idText(id [16]byte) string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}

// compare returns an error if the configuration found on disk differs from this one.
// The error names the first difference.
func (c *Config) compare(found *Config) error {
	differ := func(what string, got, want any, err error) error {
		return fmt.Errorf("found %s %v, expected %v: %w", what, got, want, err)
	}
	switch {
	case found.Cluster != c.Cluster:
		return differ("cluster", idText(found.Cluster), idText(c.Cluster), ErrOtherCluster)
	case found.Group != c.Group:
		return differ("group", idText(found.Group), idText(c.Group), ErrOtherGroup)
	case found.Node != c.Node:
		return differ("node", found.Node, c.Node, ErrOtherNode)
	case found.Replica != c.Replica:
		return differ("replica", found.Replica, c.Replica, ErrOtherReplica)
	case found.Plain != c.Plain:
		return differ("a plain record", found.Plain, c.Plain, ErrConstants)
	case found.Memory != c.Memory:
		return differ("memory mode", found.Memory, c.Memory, ErrConstants)
	case found.PipelineMax != c.PipelineMax:
		return differ("PipelineMax", found.PipelineMax, c.PipelineMax, ErrConstants)
	case found.BatchBytesMax != c.BatchBytesMax:
		return differ("BatchBytesMax", found.BatchBytesMax, c.BatchBytesMax, ErrConstants)
	}
	return nil
}

// Formatted reports whether a directory has the format file, which Format writes last.
func Formatted(fsys FS, dir string) (bool, error) {
	f, err := fsys.OpenFile(filepath.Join(dir, formatName), os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("journal: look for the format mark of %s: %w", dir, err)
	}
	return true, f.Close()
}

// Format creates the directory of a replica that begins with the given view record. If
// a crash interrupted an earlier Format, the directory is formatted again.
func Format(c Config, rec *vsr.Record) error {
	c.Plain = false
	return c.format(vsrwire.AppendRecord(nil, rec))
}

// FormatPlain is Format for an owner that stores its own bytes in place of a view
// record. The journal does not interpret them. Open returns them in Found.Record. To
// replace them, write a vsr.Write of kind vsr.WriteRecord with the new bytes in Data
// and no Record.
func FormatPlain(c Config, record []byte) error {
	c.Plain = true
	return c.format(record)
}

func (c *Config) format(record []byte) (err error) {
	c.setDefaults()
	if err := c.check(); err != nil {
		return err
	}
	held, err := c.lockNew()
	if err != nil {
		return fmt.Errorf("journal: format %s: %w", c.Dir, err)
	}
	defer func() { err = errors.Join(err, held.Close()) }()
	files, err := c.makeFiles(record, &boot{firstSeq: 1})
	if err == nil {
		err = files.close()
	}
	if err != nil {
		return fmt.Errorf("journal: format %s: %w", c.Dir, err)
	}
	return nil
}

// syncNames makes the directory's name and the names in it durable.
func (c *Config) syncNames() error {
	for _, d := range []string{c.Dir, filepath.Dir(c.Dir)} {
		if err := c.FS.SyncDir(d); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("make the directory's name durable: %w", err)
		}
	}
	return nil
}

// checkFormattable refuses a directory that has, or had, a replica.
func (c *Config) checkFormattable() error {
	switch is, err := Formatted(c.FS, c.Dir); {
	case err != nil:
		return err
	case is:
		return ErrFormatted
	}
	names, err := c.FS.ReadDir(filepath.Join(c.Dir, logDir))
	if err != nil {
		return err
	}
	for _, n := range names {
		if strings.HasSuffix(n, segSuffix) {
			return ErrFormatLost // there was a format file, because Open creates no segment without it
		}
	}
	return nil
}

// readFormat reads the format file and checks that the directory belongs to this
// replica. Only then does it repair a damaged copy of the file.
func (c *Config) readFormat() error {
	t, payload, err := twin.Open(c.FS, filepath.Join(c.Dir, formatName), formatLayout, ErrFormatDamaged)
	if err != nil {
		return err
	}
	found, err := decodeFormat(payload)
	if err == nil {
		err = c.compare(&found)
	}
	if err == nil {
		err = t.Repair(payload)
	}
	return errors.Join(err, t.Close())
}

// whyNotFormatted tells whether the format file was lost or never existed.
func (c *Config) whyNotFormatted() error {
	if err := c.checkFormattable(); errors.Is(err, ErrFormatLost) {
		return ErrFormatLost
	}
	return ErrNotFormatted
}

// readRecord opens and decodes the view record. It also returns the encoded record,
// with which the caller can repair a damaged copy. A plain record is not decoded.
func (c *Config) readRecord(seed uint64) (t *twin.File, rec *vsr.Record, encoded []byte, err error) {
	t, encoded, err = twin.Open(c.FS, filepath.Join(c.Dir, recordName), recordLayout(c.recordSlot(), seed), ErrRecordDamaged)
	if err != nil || c.Plain {
		return t, nil, encoded, err
	}
	rec, rest, err := vsrwire.DecodeRecord(encoded)
	if err == nil && len(rest) > 0 {
		err = errors.New("there are extra bytes after it")
	}
	if err != nil {
		return nil, nil, nil, errors.Join(fmt.Errorf("%s: %w: %w", recordName, err, ErrRecordDamaged), t.Close())
	}
	return t, rec, encoded, nil
}
