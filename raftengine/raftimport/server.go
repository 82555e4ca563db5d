package raftimport

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"runtime/debug"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// A server is the open files of a Server.
type server struct {
	id       raft.ServerID
	log      raft.LogStore
	bolt     *raftboltdb.BoltStore // nil if the caller has opened the log
	logFile  fs.FileInfo           // of bolt
	logEnd   uint64
	snapshot snapshot // the newest; zero if there is none
	last     position // of the log or the snapshot
}

// A snapshot is a directory of raft.FileSnapshotStore. That type cannot be used, because it writes to its directory.
type snapshot struct {
	raft.SnapshotMeta
	CRC []byte
	dir string
}

func (s *snapshot) position() position { return position{s.Term, s.Index} }

func openServer(given Server) (*server, error) {
	s := &server{id: given.ID, log: given.Log}
	if s.log == nil {
		path := cmp.Or(given.LogFile, filepath.Join(given.Dir, "raft.db"))
		if err := cmp.Or(checkNoWAL(given.Dir), checkNoWAL(filepath.Dir(path))); err != nil {
			return nil, err
		}
		if err := s.openBolt(path); err != nil {
			return nil, err
		}
	}
	if err := errors.Join(s.findSnapshot(filepath.Join(given.Dir, "snapshots")), unlessDamaged(s.findLast)); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *server) openBolt(path string) (err error) {
	if s.logFile, err = os.Stat(path); err != nil {
		return err
	}
	err = unlessDamaged(func() (err error) {
		s.bolt, err = raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{ReadOnly: true, Timeout: 100 * time.Millisecond}})
		return err
	})
	if errors.Is(err, bolterrors.ErrTimeout) {
		return fmt.Errorf("%s is in use: stop all servers first", path)
	} else if err != nil {
		return fmt.Errorf("open %s: %w", path, err)
	}
	s.log = s.bolt
	return nil
}

func (s *server) close() {
	if s.bolt != nil {
		_ = s.bolt.Close() // it was only read
	}
}

// unlessDamaged is for bbolt and raft.DecodeConfiguration, which panic on damaged data.
func unlessDamaged(read func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("the file is damaged, or not a raft log: %v", cause)
		}
	}()
	return read()
}

func (s *server) isSame(other *server) bool {
	return s.id == other.id || os.SameFile(s.logFile, other.logFile) || reflect.ValueOf(s.log).Comparable() && s.log == other.log
}

func (s *server) findSnapshot(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err // raft always makes it. Without it, a newer snapshot than the log could be missed
	}
	for _, e := range entries {
		if !e.IsDir() || strings.HasSuffix(e.Name(), ".tmp") {
			continue
		}
		found := snapshot{dir: filepath.Join(dir, e.Name())}
		meta, err := os.ReadFile(filepath.Join(found.dir, "meta.json"))
		if err == nil {
			err = json.Unmarshal(meta, &found)
		}
		if err != nil {
			return fmt.Errorf("snapshot %s: %w", found.dir, err)
		}
		if found.position().compare(s.snapshot.position()) > 0 {
			s.snapshot = found
		}
	}
	return nil
}

func (s *server) findLast() error {
	var last raft.Log
	index, err := s.log.LastIndex()
	if err == nil && index > 0 {
		err = s.log.GetLog(index, &last)
	}
	s.logEnd = index
	if s.last = (position{last.Term, last.Index}); s.last.compare(s.snapshot.position()) < 0 {
		s.last = s.snapshot.position()
	}
	if err == nil && s.last.index == 0 {
		return errors.New("it has no data: leave it out, or set Server.Log if its log is in another store")
	}
	return err
}

// eachEntry visits the log after the snapshot.
func (s *server) eachEntry(ctx context.Context, visit func(*raft.Log) error) error {
	for index := s.snapshot.Index + 1; index <= s.last.index && ctx.Err() == nil; index++ {
		entry := new(raft.Log)
		err := unlessDamaged(func() error { return s.log.GetLog(index, entry) })
		if errors.Is(err, raft.ErrLogNotFound) {
			return fmt.Errorf("the log has a gap at entry %d, after the snapshot at %d: copy its files again, or use other servers", index, s.snapshot.Index)
		} else if err == nil {
			err = visit(entry)
		}
		if err != nil {
			return fmt.Errorf("entry %d: %w", index, err)
		}
	}
	return ctx.Err()
}

// configuration returns the newest one, committed or not, as an election uses it.
func (s *server) configuration(ctx context.Context) (raft.Configuration, error) {
	newest := s.snapshot.Configuration
	err := s.eachEntry(ctx, func(entry *raft.Log) error {
		if entry.Type != raft.LogConfiguration {
			return nil
		}
		return unlessDamaged(func() error { newest = raft.DecodeConfiguration(entry.Data); return nil })
	})
	return newest, err
}

// replay gives an FSM the snapshot and all later commands. With asJSON, it checks that JSON can carry their results.
func (s *server) replay(ctx context.Context, f raft.FSM, asJSON bool) (Report, error) {
	report := Report{Server: s.id, Index: s.last.index, Term: s.last.term, Snapshot: s.snapshot.Index}
	if s.snapshot.dir != "" {
		if err := s.snapshot.restore(f); err != nil {
			return report, fmt.Errorf("snapshot %s: %w", s.snapshot.dir, err)
		}
	}
	err := s.eachEntry(ctx, func(entry *raft.Log) error {
		if entry.Type != raft.LogCommand {
			return nil
		}
		report.Commands++
		var results []any
		if batching, ok := f.(raft.BatchingFSM); ok {
			results = batching.ApplyBatch([]*raft.Log{entry})
		} else {
			results = []any{f.Apply(entry)}
		}
		if asJSON && len(results) > 0 {
			return checkResult(results[0])
		}
		return nil
	})
	return report, err
}

func (s *snapshot) restore(f raft.FSM) error {
	file, err := os.Open(filepath.Join(s.dir, "state.bin"))
	if err != nil {
		return err
	}
	defer file.Close()
	sum := crc64.New(crc64.MakeTable(crc64.ECMA))
	size, err := io.Copy(sum, file)
	if err != nil {
		return err
	}
	if !bytes.Equal(sum.Sum(nil), s.CRC) {
		return errors.New("its checksum is wrong: copy it again, or use other servers")
	}
	return f.Restore(io.NopCloser(bufio.NewReader(io.NewSectionReader(file, 0, size))))
}
