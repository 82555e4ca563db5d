// Package store keeps the records and snapshots of package node in a journal. It repairs nothing: it
// refuses to open damaged files, and reports damage that it finds later as a failure.
//
// A record is one or more entries of the journal, whose op is the record's number. The op of a snapshot is its
// index in the protocol's log. The journal's plain record names the protocol and the members.
//
// Read store.go first, then snapshots.go.
package store

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/node"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/storage/sharedlog"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// Store is the disk of one replica. One goroutine calls Write and Trim. The other methods are safe for concurrent use.
type Store struct {
	// Members are in ascending order.
	Members []engine.NodeID

	j    *journal.Journal
	seed uint64
	fail func(error)

	ticket  vsr.Ticket
	durable atomic.Uint64
	isFull  atomic.Bool

	committing chan struct{} // a token, held while a snapshot gets its name
	// The indexes of the newest snapshots of both kinds; guarded by "committing".
	taken, received uint64
}

// Callbacks must not block.
type Callbacks struct {
	// Changed is called when the result of IsDurable or IsFull may have changed.
	Changed func()
	// Failed is called if the disk fails, or has damaged data.
	Failed func(error)
}

// identity is the journal's plain record.
type identity struct {
	Protocol string          `json:"protocol"`
	Members  []engine.NodeID `json:"members"`
}

const (
	dirName        = "protocol"
	pieceBytesMax  = 1 << 20
	firstFileBytes = 256 << 10
	fileBytes      = 16 << 20
)

// ApplyBacklog is engine.Driver.ApplyBacklog.
func ApplyBacklog(fsys storage.Files, dir string, b *sharedlog.Backlog) error {
	return journal.ApplyBacklog(fsys, filepath.Join(dir, dirName), b)
}

// Open opens or creates the files of a replica of the named protocol.
func Open(c *engine.Config, protocol string, on Callbacks) (*Store, node.Stored, error) {
	s := &Store{seed: vsr.Seed(c.Cluster, c.Group.ID), fail: on.Failed, committing: make(chan struct{}, 1)}
	fsys, dir := c.Storage()
	jc := journal.Config{
		Dir: filepath.Join(dir, dirName), FS: fsys, Cluster: c.Cluster, Group: c.Group.ID, Node: string(c.Self),
		Replica: vsr.ID(max(1, xxhash.Sum64String(string(c.Self)))), Plain: true,
		PipelineMax: 1, BatchBytesMax: pieceBytesMax, SegmentFirst: firstFileBytes, SegmentBytes: fileBytes,
		CloseWait: math.MaxInt64, // the engine's Close has a context
		Logger:    c.Logger, Short: c.ShortOfDisk, MayGrow: c.MayGrow, SharedLog: c.SharedLog(), Synced: c.LogSynced, Failed: on.Failed,
		Durable:      func(t vsr.Ticket) { s.durable.Store(uint64(t)); on.Changed() },
		Full:         func(isFull bool) { s.isFull.Store(isFull); on.Changed() },
		Damaged:      func(op vsr.Op, _ vsr.Checksum) { on.Failed(Corrupt(fmt.Errorf("record %d of the log is damaged", op))) },
		SnapshotLost: func(op vsr.Op) { on.Failed(Corrupt(fmt.Errorf("the snapshot at index %d is damaged", op))) },
	}
	if c.DiskFaults != nil {
		jc.FS = journal.WithFaults(fsys, c.DiskFaults)
	}
	found, err := s.openJournal(jc, protocol, c.Bootstrap)
	if err != nil {
		return nil, node.Stored{}, err
	}
	stored, err := s.load(&found, protocol)
	if err != nil {
		return nil, node.Stored{}, errors.Join(fmt.Errorf("%s: %w", jc.Dir, err), s.j.Close())
	}
	return s, stored, nil
}

// Corrupt returns the error for a replica whose files have lost data.
func Corrupt(cause error) error {
	return engine.BeyondRepair(fmt.Errorf("this replica's files are corrupt, and its engine cannot repair them: %w", cause))
}

func (s *Store) openJournal(c journal.Config, protocol string, bootstrap []engine.Member) (found journal.Found, err error) {
	isFormatted, err := journal.Formatted(c.FS, c.Dir)
	if err != nil {
		return found, err
	}
	if isFormatted {
		s.j, found, err = journal.Open(c)
		return found, err
	}
	id := identity{Protocol: protocol}
	for _, m := range bootstrap {
		if m.Suffrage != engine.Voter {
			return found, fmt.Errorf("node %s is a learner, but all members of this engine vote", m.ID)
		}
		id.Members = append(id.Members, m.ID)
	}
	if !slices.Contains(id.Members, engine.NodeID(c.Node)) {
		return found, engine.BeyondRepair(errors.New("this replica has no data, and the group's engine cannot add members"))
	}
	slices.Sort(id.Members)
	record, err := json.Marshal(id)
	if err != nil {
		return found, err
	}
	s.j, found, err = journal.CreatePlain(c, record)
	return found, err
}

func (s *Store) load(found *journal.Found, protocol string) (stored node.Stored, err error) {
	var id identity
	if err := json.Unmarshal(found.Record, &id); err != nil {
		return stored, fmt.Errorf("read the members: %w", err)
	}
	s.Members = id.Members
	st := &found.State
	switch {
	case id.Protocol != protocol:
		return stored, fmt.Errorf("the files are those of protocol %q, not %q: start the binary that wrote them", id.Protocol, protocol)
	case st.SnapshotDamaged:
		return stored, Corrupt(errors.New("a snapshot is damaged"))
	case found.Report.EndLost != nil:
		return stored, Corrupt(found.Report.EndLost)
	case st.Unplaced:
		return stored, Corrupt(errors.New("a part of the log is damaged or missing"))
	}
	for i := range st.Snapshots {
		snap := snapshotOf(&st.Snapshots[i])
		stored.Snapshots = append(stored.Snapshots, snap)
		if !snap.IsReceived {
			s.taken = snap.Index
		}
	}
	pieces := make([]vsr.Entry, len(st.Slots))
	for i, slot := range st.Slots {
		if slot.Damaged {
			return stored, Corrupt(fmt.Errorf("record %d of the log is damaged", slot.Op))
		}
		pieces[i] = slot.Entry
	}
	if _, err := s.j.Fill(pieces); err != nil {
		return stored, err
	}
	stored.Records = join(pieces)
	return stored, nil
}

// join returns the complete records. A power cut may have left only the first pieces of a record, and trimming only the last.
// The header of a piece has its offset in First, and the number of pieces after it in Count.
func join(pieces []vsr.Entry) (records []node.Record) {
	var r node.Record
	for _, p := range pieces {
		switch {
		case p.First == 0:
			r = node.Record{Number: uint64(p.Op), Data: slices.Clip(p.Body)}
		case uint64(p.Op) == r.Number && int(p.First) == len(r.Data):
			r.Data = append(r.Data, p.Body...)
		default:
			continue
		}
		if p.Count == 0 {
			records = append(records, r)
		}
	}
	return records
}

// Write begins to write a record. The result is for IsDurable.
func (s *Store) Write(r *node.Record) (ticket uint64) {
	var writes []vsr.Write
	for at := 0; at < len(r.Data); at += pieceBytesMax {
		body := r.Data[at:min(at+pieceBytesMax, len(r.Data))]
		h := vsr.Header{
			BodyChecksum: vsr.BodySum(body), Op: vsr.Op(r.Number), First: vsr.Position(at),
			Count: uint32((len(r.Data) - at - 1) / pieceBytesMax), Size: uint32(len(body)), Kind: vsr.KindUser,
		}
		h.Checksum = h.Sum(s.seed)
		s.ticket++
		writes = append(writes, vsr.Write{Kind: vsr.WriteEntry, Ticket: s.ticket, Entry: vsr.Entry{Header: h, Body: body}})
	}
	s.j.Append(writes)
	return uint64(s.ticket)
}

// IsDurable reports whether a write has ended.
func (s *Store) IsDurable(ticket uint64) bool { return s.durable.Load() >= ticket }

// CheckFiles is engine.FileChecker.CheckFiles.
func (s *Store) CheckFiles() error { return s.j.CheckFiles() }

// IsFull reports whether the log cannot grow, because the disk is full or Config.MayGrow says so.
func (s *Store) IsFull() bool { return s.isFull.Load() }

// Trim lets the journal delete the records before a number, and the snapshots before an index.
func (s *Store) Trim(record, snapshot uint64) {
	s.ticket++
	s.j.Append([]vsr.Write{{Kind: vsr.WriteTrim, Ticket: s.ticket, Op: vsr.Op(record), Snapshot: &vsr.Snapshot{Header: vsr.Header{Op: vsr.Op(snapshot)}}}})
}

// Stats returns the journal's counters.
func (s *Store) Stats() journal.Stats { return s.j.Stats() }

// Close waits for the disk, however long that hangs.
func (s *Store) Close() error { return s.j.Close() }
