package snapstore

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc64"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/cespare/xxhash/v2"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/storage"
	"github.com/hashicorp/raft"
)

// A snapshot is a directory in Dir. Its name is its ID: the term and index of its last entry,
// and a time in milliseconds. All names but SumFile are those of raft.FileSnapshotStore.
const (
	Dir        = "snapshots"
	Unfinished = ".tmp" // ends the name of a snapshot that is being written
	StateFile  = "state.bin"
	MetaFile   = "meta.json"
	SumFile    = "meta.sum" // the checksum of MetaFile; old snapshots have none

	nameFormat = "%d-%d-%d"
)

// bufferBytes is the size of reads and writes of StateFile.
const bufferBytes = 64 << 10

// meta is the content of MetaFile.
type meta struct {
	raft.SnapshotMeta
	CRC []byte // of StateFile
}

func newStateSum() hash.Hash { return crc64.New(crc64.MakeTable(crc64.ECMA)) }

func metaSum(b []byte) []byte { return fmt.Appendf(nil, "%016x\n", xxhash.Sum64(b)) }

// lastOf returns the entry that a snapshot's name names, or false for any other name.
func lastOf(name string) (last logstore.EntryID, ok bool) {
	var ms int64
	_, _ = fmt.Sscanf(name, nameFormat, &last.Term, &last.Index, &ms) // the comparison fails if this does
	return last, name == fmt.Sprintf(nameFormat, last.Term, last.Index, ms)
}

// readMeta reads and checks the description of a snapshot.
func (s *Store) readMeta(name string) (*meta, error) {
	b, err := storage.ReadFile(s.fs, filepath.Join(s.dir, name, MetaFile))
	if err != nil {
		return nil, err
	}
	switch sum, err := storage.ReadFile(s.fs, filepath.Join(s.dir, name, SumFile)); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return nil, err
	case !bytes.Equal(sum, metaSum(b)):
		return nil, fmt.Errorf("%s does not match its checksum", MetaFile)
	}
	m := new(meta)
	if err := json.Unmarshal(b, m); err != nil {
		return nil, fmt.Errorf("%s: %w", MetaFile, err)
	}
	switch last, _ := lastOf(name); {
	case m.ID != name || m.Term != last.Term || m.Index != last.Index:
		return nil, fmt.Errorf("%s does not match its directory's name: entry %d of term %d", MetaFile, m.Index, m.Term)
	case m.Version < raft.SnapshotVersionMin || m.Version > raft.SnapshotVersionMax:
		return nil, fmt.Errorf("%s has the unknown version %d", MetaFile, m.Version)
	}
	return m, nil
}

// openVerified opens a snapshot after it has checked all its bytes.
func (s *Store) openVerified(name string) (*Reader, error) {
	m, err := s.readMeta(name)
	if err != nil {
		return nil, err
	}
	f, err := storage.Open(s.fs, filepath.Join(s.dir, name, StateFile))
	if err != nil {
		return nil, err
	}
	sum := newStateSum()
	size, err := io.Copy(sum, f)
	if err == nil && !bytes.Equal(sum.Sum(nil), m.CRC) {
		err = fmt.Errorf("%s does not match its checksum", StateFile)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &Reader{bufio.NewReaderSize(io.NewSectionReader(f, 0, size), bufferBytes), f, &m.SnapshotMeta}, nil
}
