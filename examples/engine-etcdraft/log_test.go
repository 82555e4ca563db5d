package etcdraft

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
)

// model is the expected content of a log.
type model struct {
	base    place
	entries []*pb.Entry
	commit  uint64
}

func (m *model) last() uint64 { return m.base.index + uint64(len(m.entries)) }

func (m *model) String() string {
	out := fmt.Sprintf("after %d of %d, commit %d:", m.base.index, m.base.term, m.commit)
	for _, x := range m.entries {
		out += fmt.Sprintf(" %d/%d:%d", x.GetIndex(), x.GetTerm(), len(x.GetData()))
	}
	return out
}

// held reads a log's content into a model.
func held(t *testing.T, l *diskLog) *model {
	t.Helper()
	first, last := l.bounds()
	m := &model{base: place{index: first - 1}, commit: l.hard.GetCommit()}
	m.base.term, _ = l.Term(first - 1)
	for at := first; at <= last; {
		part, err := l.Entries(at, last+1, 500)
		if err != nil {
			t.Fatalf("entries from %d: %v", at, err)
		}
		m.entries = append(m.entries, part...)
		at += uint64(len(part))
	}
	return m
}

func reopen(t *testing.T, dir string) *diskLog {
	t.Helper()
	l, err := openLog(storage.OS, dir, 2000, openUnsynced)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// TestLog runs random operations as raft would. A reopened log must have the same content. If
// the last write is truncated, the log must have its content from before that write.
func TestLog(t *testing.T) {
	tears := 0
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 1))
		dir := t.TempDir()
		l, now := reopen(t, dir), &model{}
		for step := range 60 {
			before, sizes := now.String(), fileSizes(t, dir)
			if err := change(rng, l, now, uint64(step+1)); err != nil {
				t.Fatal(err)
			}
			if got := held(t, l).String(); got != now.String() {
				t.Fatalf("seed %d: step %d: the log holds\n%s\nwant\n%s", seed, step, got, now)
			}
			if step%6 != 0 {
				continue
			}
			if err := l.close(); err != nil {
				t.Fatal(err)
			}
			if torn := tear(t, rng, dir, sizes); torn != "" {
				tears++
				if got := held(t, reopen(t, torn)).String(); got != before {
					t.Fatalf("seed %d: step %d: truncated, the log holds\n%s\nwant\n%s", seed, step, got, before)
				}
			}
			l = reopen(t, dir)
			if got := held(t, l).String(); got != now.String() {
				t.Fatalf("seed %d: step %d: reopened, the log holds\n%s\nwant\n%s", seed, step, got, now)
			}
		}
		if err := l.close(); err != nil {
			t.Fatal(err)
		}
	}
	if tears < 100 {
		t.Errorf("only %d truncations were tested", tears)
	}
}

// change runs one random operation on a log and its model.
func change(rng *rand.Rand, l *diskLog, m *model, term uint64) error {
	n := rng.IntN(12)
	switch {
	case n == 0 && len(m.entries) > 0: // compact
		k := rng.IntN(len(m.entries))
		m.base = place{m.entries[k].GetIndex(), m.entries[k].GetTerm()}
		m.entries = slices.Clone(m.entries[k+1:])
		m.commit = max(m.commit, m.base.index)
		l.hard = hardState(term, 0, m.commit)
		return l.compact(m.base.index)
	case n == 1: // install another replica's snapshot
		m.base, m.entries = place{m.last() + uint64(rng.IntN(5)) + 1, term}, nil
		return l.restart(m.base)
	}
	from := m.last() + 1
	if n < 5 { // replace uncommitted entries
		from = max(m.commit, m.base.index) + 1
	}
	m.entries = m.entries[:from-m.base.index-1]
	var entries []*pb.Entry
	for i := range uint64(1 + rng.IntN(5)) {
		entries = append(entries, &pb.Entry{Type: pb.EntryNormal.Enum(), Index: new(from + i), Term: new(term), Data: make([]byte, rng.IntN(300))})
	}
	m.entries = append(m.entries, entries...)
	m.commit = max(m.commit, m.base.index) + uint64(rng.IntN(int(m.last()-max(m.commit, m.base.index))+1))
	return l.store(entries, hardState(term, 0, m.commit))
}

func fileSizes(t *testing.T, dir string) map[string]int64 {
	t.Helper()
	out := map[string]int64{}
	all, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range all {
		info, err := f.Info()
		if err != nil {
			t.Fatal(err)
		}
		out[f.Name()] = info.Size()
	}
	return out
}

// tear copies a log and truncates the copy within the newest data. sizes has the size of each
// file before that data was written. tear returns "" if nothing was appended, or if files were
// deleted.
func tear(t *testing.T, rng *rand.Rand, dir string, sizes map[string]int64) string {
	t.Helper()
	now := fileSizes(t, dir)
	torn := ""
	for name := range sizes {
		if _, still := now[name]; !still {
			return ""
		}
	}
	for name, size := range now {
		if size > sizes[name] {
			torn = t.TempDir()
			if err := os.CopyFS(torn, os.DirFS(dir)); err != nil {
				t.Fatal(err)
			}
			if err := os.Truncate(filepath.Join(torn, name), sizes[name]+rng.Int64N(size-sizes[name])); err != nil {
				t.Fatal(err)
			}
		}
	}
	return torn
}

// TestLogDamaged checks that a changed byte in durable data is an error when the log is opened,
// and that an entry damaged later is never returned.
func TestLogDamaged(t *testing.T) {
	dir := t.TempDir()
	l := reopen(t, dir)
	for i := range uint64(10) {
		if err := l.store([]*pb.Entry{{Index: new(i + 1), Term: new(uint64(1)), Data: make([]byte, 300)}}, hardState(1, 0, i)); err != nil {
			t.Fatal(err)
		}
	}
	paths, _ := filepath.Glob(filepath.Join(dir, "*"+logSuffix))
	if len(paths) < 2 {
		t.Fatalf("%d files: the log does not begin new ones", len(paths))
	}
	for _, path := range paths {
		sound, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for at := 0; at < 300; at += 37 { // in the file's first unit (see diskLog): more units follow it, so the damage is not mistaken for an interrupted write
			bad := slices.Clone(sound)
			bad[at] ^= 0x10
			if err := os.WriteFile(path, bad, 0o600); err != nil {
				t.Fatal(err)
			}
			if l, err := openLog(storage.OS, dir, 2000, openFile); err == nil || !strings.Contains(err.Error(), "replace this replica") {
				t.Errorf("%s: byte %d changed: %v, %v", path, at, l, err)
			}
		}
		if err := os.WriteFile(path, sound, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	l.entries[0].entry = nil // as if the cache were full
	if _, err := l.Entries(1, 2, 0); err != nil {
		t.Fatal(err)
	}
	sound, _ := os.ReadFile(paths[0])
	sound[100] ^= 1
	if err := os.WriteFile(paths[0], sound, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Entries(1, 2, 0); err == nil || errors.Is(err, raft.ErrCompacted) {
		t.Errorf("a damaged entry was read: %v", err)
	}
	if err := l.close(); err != nil {
		t.Fatal(err)
	}
}

// A process that is killed, or whose sync fails, leaves a unit that can be read but is not durable.
// Raft will acknowledge whatever the reopened log has, so a power cut must not take that away.
func TestAReopenedLogIsDurable(t *testing.T) {
	for _, name := range []string{"killed before the sync", "failed sync"} {
		for seed := range uint64(20) {
			disk := memfs.New()
			open := func(open opener) *diskLog {
				l, err := openLog(disk, ".", 2000, open)
				if err != nil {
					t.Fatal(err)
				}
				return l
			}
			l := open(openUnsynced)
			if name == "failed sync" {
				l = open(openFile)
				disk.Fail(memfs.Sync, "", errors.New("planted"))
			}
			one := uint64(1)
			_ = l.store([]*pb.Entry{{Index: &one, Term: &one, Data: []byte("x")}}, hardState(1, 0, 0))

			reopened := held(t, open(openFile)).String()
			disk = disk.Crash(rand.New(rand.NewPCG(seed, 1)))
			if left := held(t, open(openFile)).String(); left != reopened {
				t.Fatalf("%s: the log had\n%s\nand after a power cut\n%s", name, reopened, left)
			}
		}
	}
}
