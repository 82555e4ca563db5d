// Package journal has the names of package storage/journal at their earlier place.
//
// Deprecated: use package github.com/diarchy/diarchy/storage/journal.
package journal

import (
	"io"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The types of package storage/journal.
type (
	Config         = journal.Config
	FS             = journal.FS
	Faults         = journal.Faults
	File           = journal.File
	Found          = journal.Found
	Journal        = journal.Journal
	Report         = journal.Report
	SnapshotWriter = journal.SnapshotWriter
	Stats          = journal.Stats
)

// The constants of package storage/journal.
const (
	PlainRecordMax = journal.PlainRecordMax
	Version        = journal.Version
)

// The errors of package storage/journal.
var (
	ErrNotFormatted  = journal.ErrNotFormatted
	ErrFormatted     = journal.ErrFormatted
	ErrFormatLost    = journal.ErrFormatLost
	ErrLocked        = journal.ErrLocked
	ErrVersion       = journal.ErrVersion
	ErrOtherCluster  = journal.ErrOtherCluster
	ErrOtherGroup    = journal.ErrOtherGroup
	ErrOtherNode     = journal.ErrOtherNode
	ErrOtherReplica  = journal.ErrOtherReplica
	ErrConstants     = journal.ErrConstants
	ErrFormatDamaged = journal.ErrFormatDamaged
	ErrBootDamaged   = journal.ErrBootDamaged
	ErrRecordDamaged = journal.ErrRecordDamaged
	ErrDamaged       = journal.ErrDamaged
	ErrGone          = journal.ErrGone
	ErrClosed        = journal.ErrClosed
)

// OS is [storage.OS].
var OS FS = storage.OS

// Create is [journal.Create].
func Create(c Config, rec *vsr.Record) (*Journal, Found, error) { return journal.Create(c, rec) }

// CreatePlain is [journal.CreatePlain].
func CreatePlain(c Config, record []byte) (*Journal, Found, error) {
	return journal.CreatePlain(c, record)
}

// Format is [journal.Format].
func Format(c Config, rec *vsr.Record) error { return journal.Format(c, rec) }

// FormatPlain is [journal.FormatPlain].
func FormatPlain(c Config, record []byte) error { return journal.FormatPlain(c, record) }

// Formatted is [journal.Formatted].
func Formatted(fsys FS, dir string) (bool, error) { return journal.Formatted(fsys, dir) }

// Inspect is [journal.Inspect].
func Inspect(fsys FS, dir string, w io.Writer) error { return journal.Inspect(fsys, dir, w) }

// Open is [journal.Open].
func Open(c Config) (*Journal, Found, error) { return journal.Open(c) }

// WithFaults is [journal.WithFaults].
func WithFaults(fsys FS, faults Faults) FS { return journal.WithFaults(fsys, faults) }
