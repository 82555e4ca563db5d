package etcdraft

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
	pb "go.etcd.io/raft/v3/raftpb"
)

// snapshots stores the newest snapshot in a file. The file consists of the header's length (4
// bytes), the header (type snapshot, as JSON), the host's payload, and a checksum of all these
// parts. The file gets its final name only when it is complete and durable.
type snapshots struct {
	fs     storage.FS
	dir    string
	newest atomic.Pointer[snapshot]
	// stop is called if the newest snapshot cannot be read. This engine repairs nothing, so the
	// replica stops and does not start again. The group's status then tells the operator to replace it.
	stop func(error)

	mu     sync.Mutex // held while the field "newest" changes
	closed bool
}

// snapshot describes a snapshot without its payload.
type snapshot struct {
	Position   engine.Position   `json:"position"`
	Term       engine.Term       `json:"term"`
	Membership engine.Membership `json:"membership"`

	path string
}

const (
	snapshotPrefix = "snapshot-"
	unfinished     = "unfinished-"
	headBytesMax   = 1 << 20
)

func (s *snapshot) place() place { return place{uint64(s.Position), uint64(s.Term)} }

// message converts the snapshot to raft's type.
func (s *snapshot) message() *pb.Snapshot {
	at := s.place()
	return &pb.Snapshot{Metadata: &pb.SnapshotMetadata{Index: &at.index, Term: &at.term, ConfState: confState(s.Membership)}}
}

// openSnapshots finds the newest snapshot, and deletes older ones and those that a crash left
// unfinished.
func openSnapshots(fsys storage.FS, dir string, stop func(error)) (*snapshots, error) {
	left, err := filesIn(fsys, dir, unfinished+"*")
	found, err2 := filesIn(fsys, dir, snapshotPrefix+"*") // sorted by name, which means by position
	if err := errors.Join(err, err2); err != nil {
		return nil, err
	}
	s := &snapshots{fs: fsys, dir: dir, stop: stop}
	if n := len(found); n > 0 {
		newest, err := s.verify(found[n-1])
		if err != nil {
			return nil, fmt.Errorf("%w; replace this replica", err)
		}
		s.newest.Store(newest)
		left = append(left, found[:n-1]...)
	}
	for _, path := range left {
		if err := s.fs.Remove(path); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// write stores a snapshot in a durable temporary file. The method "adopt" then makes it the
// newest snapshot.
func (s *snapshots) write(ctx context.Context, snap *snapshot, payload io.WriterTo) error {
	head, err := json.Marshal(snap)
	if err != nil {
		return err
	}
	return s.file(snap, func(w io.Writer) error {
		sum := crc32.New(castagnoli)
		w = io.MultiWriter(untilDone{ctx, w}, sum)
		if _, err := w.Write(append(binary.LittleEndian.AppendUint32(nil, uint32(len(head))), head...)); err != nil {
			return err
		}
		if _, err := payload.WriteTo(w); err != nil {
			return err
		}
		_, err := w.Write(binary.LittleEndian.AppendUint32(nil, sum.Sum32()))
		return err
	})
}

// receive stores and verifies another replica's snapshot in a temporary file.
func (s *snapshots) receive(r io.Reader) (*snapshot, error) {
	snap := &snapshot{}
	err := s.file(snap, func(w io.Writer) error { _, err := io.Copy(w, r); return err })
	if err != nil {
		return nil, err
	}
	whole, err := s.verify(snap.path)
	if err != nil {
		return nil, errors.Join(err, s.fs.Remove(snap.path))
	}
	return whole, nil
}

// verify reads a whole snapshot.
func (s *snapshots) verify(path string) (*snapshot, error) {
	snap, payload, err := s.openFile(path)
	if err != nil {
		return nil, err
	}
	_, err = io.Copy(io.Discard, payload)
	return snap, errors.Join(err, payload.Close())
}

func (s *snapshots) file(snap *snapshot, fill func(io.Writer) error) error {
	f, err := storage.CreateTemp(s.fs, s.dir, unfinished)
	if err != nil {
		return err
	}
	err = fill(f)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, s.fs.Remove(f.Name()))
	}
	snap.path = f.Name()
	return nil
}

// untilDone is a writer that fails after its context has ended.
type untilDone struct {
	ctx context.Context
	io.Writer
}

func (w untilDone) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, err
	}
	return w.Writer.Write(p)
}

// adopt makes a snapshot the newest, unless there is a newer one.
func (s *snapshots) adopt(snap *snapshot) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.newest.Load()
	if s.closed || old != nil && old.Position >= snap.Position {
		err := s.fs.Remove(snap.path)
		if s.closed {
			return engine.ErrStopped // another engine may be using the directory already
		}
		return err
	}
	path := filepath.Join(s.dir, fmt.Sprintf("%s%016x", snapshotPrefix, uint64(snap.Position)))
	if err := s.fs.Rename(snap.path, path); err != nil {
		return err
	}
	if err := s.fs.SyncDir(s.dir); err != nil {
		return err
	}
	snap.path = path
	s.newest.Store(snap)
	if old != nil {
		return s.fs.Remove(old.path)
	}
	return nil
}

func (s *snapshots) close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
}

func (s *snapshots) open() (*snapshot, *payload, error) {
	for {
		newest := s.newest.Load()
		if newest == nil {
			return nil, nil, engine.ErrNoSnapshot
		}
		snap, r, err := s.openFile(newest.path)
		if errors.Is(err, fs.ErrNotExist) && s.newest.Load() != newest {
			continue // a newer snapshot has replaced it
		}
		if err != nil {
			s.stop(err)
			return nil, nil, err
		}
		r.failed = s.stop
		return snap, r, nil
	}
}

// openFile reads a snapshot's header and returns a reader for its payload.
func (s *snapshots) openFile(path string) (*snapshot, *payload, error) {
	f, err := s.fs.OpenFile(path, os.O_RDONLY)
	if err != nil {
		return nil, nil, err
	}
	snap, r, err := readHead(f, path)
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("%s is damaged: %w", path, err), f.Close())
	}
	snap.path = path
	return snap, r, nil
}

func readHead(f storage.File, path string) (*snapshot, *payload, error) {
	size, err := f.Size()
	if err != nil {
		return nil, nil, err
	}
	p := &payload{f: f, path: path, size: size, sum: crc32.New(castagnoli)}
	var length [4]byte
	if _, err := io.ReadFull(p, length[:]); err != nil {
		return nil, nil, err
	}
	n := binary.LittleEndian.Uint32(length[:])
	if n > headBytesMax {
		return nil, nil, fmt.Errorf("the header's length, %d bytes, is larger than the limit", n)
	}
	head := make([]byte, n)
	if _, err := io.ReadFull(p, head); err != nil {
		return nil, nil, err
	}
	snap := &snapshot{}
	return snap, p, json.Unmarshal(head, snap)
}

// payload reads a snapshot up to its checksum, and returns an error if the checksum is wrong.
type payload struct {
	f      storage.File
	path   string
	size   int64
	at     int64 // the next byte to read
	sum    hash.Hash32
	failed func(error) // may be nil
}

func (p *payload) Read(b []byte) (int, error) {
	n, err := p.read(b)
	if err != nil && err != io.EOF && p.failed != nil {
		p.failed(err)
	}
	return n, err
}

func (p *payload) read(b []byte) (int, error) {
	end := p.size - 4 // of the payload
	if p.at >= end {
		var sum [4]byte
		if _, err := p.f.ReadAt(sum[:], max(end, 0)); err != nil || binary.LittleEndian.Uint32(sum[:]) != p.sum.Sum32() {
			return 0, fmt.Errorf("%s is damaged", p.path)
		}
		return 0, io.EOF
	}
	n, err := p.f.ReadAt(b[:min(int64(len(b)), end-p.at)], p.at)
	p.at += int64(n)
	_, _ = p.sum.Write(b[:n]) // never fails
	return n, err
}

func (p *payload) Close() error { return p.f.Close() }
