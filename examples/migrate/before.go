// Package migrate has one service twice: on plain hashicorp/raft in before.go, and on Diarchy in after.go. move.go takes
// the data from one to the other, and back. Its test follows docs/developing/from-hashicorp-raft.md.
package migrate

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/diarchy/diarchy/examples/migrate/guests"
)

const timeout = 10 * time.Second

// Before is one server of the guest list on hashicorp/raft. Only the leader serves.
type Before struct {
	Raft *raft.Raft
	list guests.List
}

// StartBefore starts the server "self" of a cluster. It runs until the process ends.
func StartBefore(dir string, self raft.Server, all []raft.Server) (*Before, error) {
	config := raft.DefaultConfig()
	config.LocalID, config.LogLevel = self.ID, "error"
	snapshots, err := raft.NewFileSnapshotStore(dir, 2, os.Stderr)
	if err != nil {
		return nil, err
	}
	log, err := raftboltdb.NewBoltStore(filepath.Join(dir, "raft.db"))
	if err != nil {
		return nil, err
	}
	transport, err := raft.NewTCPTransport(string(self.Address), nil, 3, timeout, os.Stderr)
	if err != nil {
		return nil, err
	}
	err = raft.BootstrapCluster(config, log, log, snapshots, transport, raft.Configuration{Servers: all})
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		return nil, err
	}
	s := new(Before)
	s.Raft, err = raft.NewRaft(config, &s.list, log, log, snapshots, transport)
	return s, err
}

// Add puts a guest on the list, and returns the guest's number.
func (s *Before) Add(name string) (int, error) {
	future := s.Raft.Apply([]byte(name), timeout)
	if err := future.Error(); err != nil {
		return 0, err
	}
	return future.Response().(int), nil
}

// Names returns the list.
func (s *Before) Names() ([]string, error) {
	if err := s.Raft.Barrier(timeout).Error(); err != nil {
		return nil, err
	}
	return s.list.Names(), nil
}
