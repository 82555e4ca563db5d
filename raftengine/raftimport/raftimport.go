// Package raftimport turns the data of a stopped hashicorp/raft cluster into a backup of a group, and a backup into a
// snapshot for the way back. It reads raft-boltdb and raft's file snapshots, and opens them read-only. The caller
// opens any other log store.
//
// It does not join a running cluster. Read this file first; server.go reads one server's files.
// docs/developing/from-hashicorp-raft.md has the procedure.
package raftimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/raftengine/raftfsm"
)

// A Server names the files of one stopped server, or a copy of them.
type Server struct {
	// ID is its raft.Config.LocalID, which raft does not store.
	ID raft.ServerID
	// Dir is the directory that was passed to raft.NewFileSnapshotStore.
	Dir string
	// LogFile is the path of its raft-boltdb log store. The default is raft.db in Dir.
	LogFile string
	// Log is its open log store, if that is not raft-boltdb, for example raft-wal. LogFile is then ignored. The import only
	// reads the store, and does not close it.
	Log raft.LogStore
}

// Config configures [WriteBackup].
type Config struct {
	// Servers must include a majority of the voters. Stop all servers of the cluster before you copy any.
	Servers []Server
	// AcceptLoss allows fewer. The writes that only the missing servers have are then lost. It also allows servers
	// whose logs all end before their snapshots.
	AcceptLoss bool
	// FSM must be new. It gets the snapshot, and then the commands with their original raft.Log.
	FSM raft.FSM
	// Options must have the Name and Version that the group will use. Its Close is not called: FSM is yours to close.
	// It needs EncodeResult if FSM returns a struct with an error field, or without exported fields.
	Options raftfsm.Options
}

// A Report says what a backup was made of.
type Report struct {
	// Server has the most up-to-date log, which ends at Index in Term.
	Server      raft.ServerID
	Index, Term uint64
	// Snapshot is the index of the snapshot that was loaded, or 0. Commands were applied after it.
	Snapshot uint64
	Commands int
}

// ErrMinority means that the given servers may lack acknowledged writes.
var ErrMinority = errors.New("the servers are no majority of the voters")

// WriteBackup writes a backup with every write that the cluster has acknowledged. Like a new leader, it also applies the
// last entries, whose callers may have got no answer. After an error, discard what was written to w.
func WriteBackup(ctx context.Context, w io.Writer, c Config) (Report, error) {
	report, err := writeBackup(ctx, w, c)
	if err != nil {
		return Report{}, fmt.Errorf("raftimport: %w", err)
	}
	return report, nil
}

func writeBackup(ctx context.Context, w io.Writer, c Config) (none Report, _ error) {
	if len(c.Servers) == 0 {
		return none, errors.New("no server is given")
	}
	var servers []*server
	for _, given := range c.Servers {
		s, err := openServer(given)
		if err != nil {
			return none, fmt.Errorf("server %s: %w", given.ID, err)
		}
		defer s.close() // until then, its lock keeps the server from starting
		if slices.ContainsFunc(servers, s.isSame) {
			return none, fmt.Errorf("server %s, or its log, is given twice", s.id)
		}
		servers = append(servers, s)
	}
	newest := slices.MaxFunc(servers, func(a, b *server) int { return a.last.compare(b.last) })
	configuration, err := newest.configuration(ctx)
	if err != nil {
		return none, fmt.Errorf("server %s: %w", newest.id, err)
	}
	if err := cmp.Or(checkMajority(configuration, c.Servers), checkLogsInUse(servers)); err != nil && !c.AcceptLoss {
		return none, err
	}
	c.Options.Close = nil // it may close the FSM of the running group
	m, err := raftfsm.New(c.FSM, c.Options)
	if err != nil {
		return none, err
	}
	defer m.Close()
	opened, err := m.Open(ctx)
	if err == nil {
		err = m.Apply(ctx, fsm.Batch{}, nil) // refuses a used FSM, and marks this one as used
	}
	if err != nil {
		return none, err
	}
	report, err := newest.replay(ctx, c.FSM, c.Options.EncodeResult == nil)
	if err != nil {
		return none, fmt.Errorf("server %s: %w", newest.id, err)
	}
	spool, err := os.CreateTemp("", "raftimport-")
	if err != nil {
		return none, err
	}
	defer os.Remove(spool.Name())
	defer spool.Close()
	return report, replica.WriteBackup(ctx, w, m, opened, spool)
}

// A position is the end of a log.
type position struct{ term, index uint64 }

// compare orders logs as an election does (section 5.4.1 of the Raft paper).
func (p position) compare(q position) int {
	return cmp.Or(cmp.Compare(p.term, q.term), cmp.Compare(p.index, q.index))
}

// checkMajority returns nil if the given servers could have elected the one with the newest log.
func checkMajority(c raft.Configuration, given []Server) error {
	var voters, missing []raft.ServerID
	for _, member := range c.Servers {
		if member.Suffrage != raft.Voter {
			continue
		}
		voters = append(voters, member.ID)
		if !slices.ContainsFunc(given, func(s Server) bool { return s.ID == member.ID }) {
			missing = append(missing, member.ID)
		}
	}
	if 2*len(missing) < len(voters) {
		return nil
	}
	return fmt.Errorf("%w %q, so acknowledged writes may be missing: add some of %q, or set AcceptLoss", ErrMinority, voters, missing)
}

// WriteSnapshot writes the state in a group's backup as the FSM has persisted it, for raft.Raft.Restore. The name is
// raftfsm.Options.Name. The result has the Version, Index and Size for that call. After an error, discard what was written.
func WriteSnapshot(ctx context.Context, w io.Writer, backup io.Reader, name string) (*raft.SnapshotMeta, error) {
	to := &copier{w: w}
	info, err := replica.LoadBackup(ctx, backup, to, name)
	if err != nil {
		return nil, fmt.Errorf("raftimport: %w", err)
	}
	return &raft.SnapshotMeta{Version: raft.SnapshotVersionMax, Index: info.Number, Size: to.size}, nil
}

// A copier is a state machine of which only Restore is called.
type copier struct {
	fsm.Machine
	w    io.Writer
	size int64
}

func (c *copier) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) (err error) {
	c.size, err = io.Copy(c.w, r)
	return err
}
