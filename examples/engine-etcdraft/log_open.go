package etcdraft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/diarchy/diarchy/storage"
	pb "go.etcd.io/raft/v3/raftpb"
)

func openLog(fsys storage.FS, dir string, segmentBytes int64, open opener) (*diskLog, error) {
	l := &diskLog{fs: fsys, dir: dir, open: open, segmentBytes: segmentBytes, next: 1, hard: &pb.HardState{}}
	paths, err := filesIn(fsys, dir, "*"+logSuffix) // sorted by name, which means by number
	if err != nil {
		return nil, err
	}
	for i, path := range paths {
		if err := l.load(path, i == 0, i == len(paths)-1); err != nil {
			return nil, errors.Join(fmt.Errorf("%s: %w", path, err), l.close())
		}
	}
	if l.base.index > 0 && l.base.term == 0 {
		return nil, errors.Join(fmt.Errorf("%s: the beginning of the log is missing; replace this replica", dir), l.close())
	}
	return l, nil
}

// load reads one segment.
func (l *diskLog) load(path string, first, last bool) error {
	var number uint64
	if _, err := fmt.Sscanf(strings.TrimSuffix(filepath.Base(path), logSuffix), "%x", &number); err != nil {
		return fmt.Errorf("not a log's name: %w", err)
	}
	if first {
		l.next = number
	}
	if number != l.next {
		return fmt.Errorf("the file before it is missing or ends too early; replace this replica")
	}
	f, err := l.open(l.fs, path)
	if err != nil {
		return err
	}
	s := &segment{file: f, path: path}
	l.segments = append(l.segments, s)
	if last {
		if err := l.settle(s); err != nil {
			return err
		}
	}
	data, err := storage.ReadFile(l.fs, path)
	if err != nil {
		return err
	}
	for rest := data; len(rest) > 0; rest = data[s.size:] {
		unit := unitAt(rest, l.next)
		if unit == nil {
			return l.removeTorn(s, rest, last)
		}
		if err := l.applyUnit(s, unit); err != nil {
			return err
		}
	}
	return nil
}

// settle makes sure that what is read from the newest segment is durable. A process that was
// killed leaves bytes that are not synced yet. A sync that failed leaves bytes in the system's cache
// that will never reach the disk.
func (l *diskLog) settle(s *segment) error {
	size, err := s.Size()
	if err = errors.Join(err, s.Sync(), l.fs.SyncDir(l.dir)); err == nil {
		s.Uncache(0, size)
	}
	return err
}

// unitAt returns the unit (the records of one write, see log.go) at the start of data. It returns
// nil if data does not begin with an intact unit that has the given number.
func unitAt(data []byte, number uint64) []byte {
	if len(data) < unitHeader || binary.LittleEndian.Uint64(data) != number {
		return nil
	}
	n := unitHeader + uint64(binary.LittleEndian.Uint32(data[8:]))
	if n > uint64(len(data)) || binary.LittleEndian.Uint32(data[12:]) != sumOf(data[:n]) {
		return nil
	}
	return data[:n]
}

// removeTorn removes a unit that a crash interrupted. Such a unit was never reported as
// durable. But if another unit follows in the log, the incomplete unit was durable and is now
// damaged, so removeTorn returns an error.
func (l *diskLog) removeTorn(s *segment, rest []byte, last bool) error {
	damaged := !last
	for i := 1; i < len(rest) && !damaged; i++ {
		damaged = unitAt(rest[i:], l.next+1) != nil
	}
	if damaged {
		return fmt.Errorf("damaged at byte %d; replace this replica", s.size)
	}
	if err := s.Truncate(s.size); err != nil {
		return err
	}
	return s.Sync()
}

// filesIn returns the paths of the files whose names match a pattern, sorted by name.
func filesIn(fsys storage.FS, dir, pattern string) (paths []string, err error) {
	names, err := fsys.ReadDir(dir)
	for _, name := range names {
		if ok, _ := filepath.Match(pattern, name); ok {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return paths, err
}
