package raftimport_test

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	wal "github.com/hashicorp/raft-wal"

	"github.com/diarchy/diarchy/raftengine/raftfsm"
	"github.com/diarchy/diarchy/raftengine/raftimport"
)

// diary notes the term and index of each command. It is its own snapshot.
type diary struct{ text []byte }

func (d *diary) Apply(l *raft.Log) any {
	d.text = fmt.Appendf(d.text, " %d.%d", l.Term, l.Index)
	return nil
}

func (d *diary) Snapshot() (raft.FSMSnapshot, error) { return d, nil }
func (d *diary) Release()                            {}

func (d *diary) Restore(r io.ReadCloser) (err error) {
	d.text, err = io.ReadAll(r)
	return err
}

func (d *diary) Persist(sink raft.SnapshotSink) error {
	_, err := sink.Write(d.text)
	return err
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// store writes a server from a line such as "a s1.3:abC 1.4 2.5:ab". That is its id, a snapshot in term 1 at index 3, a
// command and a configuration. A capital letter is a nonvoter.
func store(t *testing.T, line string) raftimport.Server {
	words, dir := strings.Fields(line), t.TempDir()
	log, err := raftboltdb.NewBoltStore(filepath.Join(dir, "raft.db"))
	check(t, err)
	defer log.Close()
	snapshots, err := raft.NewFileSnapshotStore(dir, 2, io.Discard)
	check(t, err)
	for _, word := range words[1:] {
		at, members, _ := strings.Cut(word, ":")
		var entry raft.Log
		_, err := fmt.Sscanf(strings.TrimPrefix(at, "s"), "%d.%d", &entry.Term, &entry.Index)
		check(t, err)
		var c raft.Configuration
		for _, id := range members {
			member := raft.Server{ID: raft.ServerID(strings.ToLower(string(id)))}
			if id < 'a' {
				member.Suffrage = raft.Nonvoter
			}
			c.Servers = append(c.Servers, member)
			entry.Type, entry.Data = raft.LogConfiguration, raft.EncodeConfiguration(c)
		}
		if at[0] != 's' {
			check(t, log.StoreLog(&entry))
			continue
		}
		_, transport := raft.NewInmemTransport("")
		sink, err := snapshots.Create(1, entry.Index, entry.Term, c, 1, transport)
		check(t, err)
		fmt.Fprint(sink, at)
		check(t, sink.Close())
	}
	return raftimport.Server{ID: raft.ServerID(words[0]), Dir: dir}
}

// imported returns the state in the backup, in brackets, or the error.
func imported(t *testing.T, c raftimport.Config) string {
	c.FSM, c.Options = new(diary), raftfsm.Options{Name: "diary"}
	c.Options.Close = func() error {
		t.Error("the import has closed the resources of the group's FSM")
		return nil
	}
	var backup, state bytes.Buffer
	if _, err := raftimport.WriteBackup(t.Context(), &backup, c); err != nil {
		return err.Error()
	}
	_, err := raftimport.WriteSnapshot(t.Context(), &state, &backup, "diary")
	check(t, err)
	return "[" + strings.TrimSpace(state.String()) + "]"
}

func TestWhichLogIsImported(t *testing.T) {
	for name, c := range map[string]struct{ servers, want string }{
		"the longer log":               {"a 1.1:abc 1.2, b 1.1:abc 1.2 1.3", "[1.2 1.3]"},
		"the later term":               {"a 1.1:abc 1.2 1.3 1.4, b 1.1:abc 1.2 2.3", "[1.2 2.3]"},
		"the newest snapshot":          {"a s1.2:a s1.10:a 1.9 1.10 1.11", "[s1.10 1.11]"},
		"a snapshot beyond the log":    {"a 1.1:abc 1.2 1.3, b 1.1:abc s1.9:abc", "[s1.9]"},
		"a snapshot over a lost end":   {"a 1.1:a 1.2 1.3 1.4 s2.3:a", "[s2.3]"},
		"a cluster that has shrunk":    {"a s1.1:ab 1.2:a 1.3", "[s1.1 1.3]"},
		"a cluster that has grown":     {"a 1.1:abc, b 1.1:abc 1.2:abcd", "no majority"},
		"a nonvoter":                   {"a 1.1:abcD, d 1.1:abcD", "no majority"},
		"a minority":                   {"a 1.1:abc 1.2", `add some of ["b" "c"]`},
		"accepted loss":                {"a 1.1:abc 1.2", "[1.2]"},
		"accepted loss and a gap":      {"a s1.2:a 1.4", "gap at entry 3"},
		"a missing snapshot":           {"a 1.4", "gap at entry 1"},
		"only stable stores":           {"a s1.2:abc, b s1.3:abc", "another store"},
		"logs from before a migration": {"a 1.1:abc s2.5:abc, b 1.1:abc s2.5:abc", "another store"},
		"accepted snapshots alone":     {"a s1.2:abc, b s1.3:abc", "[s1.3]"},
		"a wiped server":               {"a 1.1:abc, b", "no data"},
		"one server twice":             {"a 1.1:abc, a 1.1:abc", "twice"},
	} {
		config := raftimport.Config{AcceptLoss: strings.HasPrefix(name, "accepted")}
		for line := range strings.SplitSeq(c.servers, ",") {
			config.Servers = append(config.Servers, store(t, line))
		}
		if got := imported(t, config); !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestUnusableFilesAreRefused(t *testing.T) {
	for want, spoil := range map[string]func(dir string){
		"stop all servers": func(dir string) {
			running, err := raftboltdb.NewBoltStore(filepath.Join(dir, "raft.db"))
			check(t, err)
			t.Cleanup(func() { running.Close() })
		},
		"checksum": func(dir string) {
			files, _ := filepath.Glob(filepath.Join(dir, "snapshots", "*", "state.bin"))
			check(t, os.Truncate(files[0], 1))
		},
		"damaged": func(dir string) {
			data, err := os.ReadFile(filepath.Join(dir, "raft.db"))
			check(t, err)
			clear(data[2*os.Getpagesize():])
			check(t, os.WriteFile(filepath.Join(dir, "raft.db"), data, 0o600))
		},
	} {
		s := store(t, "a s1.2:a 1.3")
		spoil(s.Dir)
		if got := imported(t, raftimport.Config{Servers: []raftimport.Server{s}}); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// The server has moved to raft-wal after its last snapshot, so its raft.db looks complete.
func TestLogInRaftWAL(t *testing.T) {
	for _, subdirectory := range []string{".", "wal"} {
		s := store(t, "a s1.2:a 1.3")
		dir := filepath.Join(s.Dir, subdirectory)
		check(t, os.MkdirAll(dir, 0o700))
		log, err := wal.Open(dir, wal.WithSegmentSize(4096))
		check(t, err)
		t.Cleanup(func() { log.Close() })
		check(t, log.StoreLogs([]*raft.Log{{Term: 1, Index: 3}, {Term: 2, Index: 4}}))
		for want, servers := range map[string][]raftimport.Server{
			"the files of raft-wal": {s},
			"[s1.2 1.3 2.4]":        {{ID: "a", Dir: s.Dir, Log: log}},
			"twice":                 {{ID: "a", Dir: s.Dir, Log: log}, {ID: "b", Dir: s.Dir, Log: log}},
		} {
			if got := imported(t, raftimport.Config{Servers: servers, AcceptLoss: true}); !strings.Contains(got, want) {
				t.Errorf("in %s: got %s, want %s", subdirectory, got, want)
			}
		}
	}
}
