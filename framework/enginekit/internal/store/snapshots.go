package store

import (
	"context"
	"errors"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit/internal/node"
	"github.com/diarchy/diarchy/framework/enginekit/protocol"
	"github.com/diarchy/diarchy/storage/journal"
	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// The journal's metadata has a snapshot's host term in Next, and a Count of 1 if it was received.
func metadataOf(s node.Snapshot) vsr.Snapshot {
	m := vsr.Snapshot{Header: vsr.Header{Op: vsr.Op(s.Index), View: vsr.View(s.Term), Kind: vsr.KindUser}, Next: vsr.Position(s.HostTerm)}
	if s.IsReceived {
		m.Header.Count = 1
	}
	return m
}

func snapshotOf(m *vsr.Snapshot) node.Snapshot {
	return node.Snapshot{
		Snapshot: protocol.Snapshot{Index: uint64(m.Header.Op), Term: uint64(m.Header.View)},
		HostTerm: engine.Term(m.Next), IsReceived: m.Header.Count == 1,
	}
}

var errOutdated = errors.New("this replica has taken a snapshot that is at least as new")

// SaveSnapshot stores what the function "fill" writes. If it returns nil, the snapshot is durable.
func (s *Store) SaveSnapshot(ctx context.Context, snap node.Snapshot, fill func(io.Writer) error) error {
	w, err := s.j.NewSnapshot(metadataOf(snap))
	if err != nil {
		return err
	}
	defer w.Abort()
	if err := fill(untilDone{ctx, w}); err != nil {
		return err
	}
	select {
	case s.committing <- struct{}{}:
		defer func() { <-s.committing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	// A received snapshot must not replace the file of an own one: it would not count after a restart.
	if snap.IsReceived && snap.Index <= s.taken {
		return errOutdated
	}
	if snap.IsReceived && snap.Index == s.received {
		return nil // a failure while its file is replaced would remove both
	}
	if _, err := w.Commit(); err != nil {
		return err
	}
	if snap.IsReceived {
		s.received = snap.Index
	} else {
		s.taken = max(s.taken, snap.Index)
	}
	return nil
}

// untilDone is a writer that fails after its context has ended.
type untilDone struct {
	ctx context.Context
	w   io.Writer
}

func (u untilDone) Write(p []byte) (int, error) {
	if err := u.ctx.Err(); err != nil {
		return 0, err
	}
	return u.w.Write(p)
}

// OpenSnapshot returns the payload of the snapshot at an index, and its size.
func (s *Store) OpenSnapshot(index uint64) (io.ReadCloser, int64, error) {
	m, r, err := s.j.OpenSnapshot(vsr.Op(index))
	if err != nil {
		return nil, 0, s.checkDamage(err)
	}
	return payload{r, s}, int64(m.Size), nil
}

type payload struct {
	io.ReadCloser
	s *Store
}

func (p payload) Read(b []byte) (int, error) {
	n, err := p.ReadCloser.Read(b)
	return n, p.s.checkDamage(err)
}

// checkDamage returns its argument.
func (s *Store) checkDamage(err error) error {
	if errors.Is(err, journal.ErrDamaged) {
		s.fail(Corrupt(err))
	}
	return err
}
