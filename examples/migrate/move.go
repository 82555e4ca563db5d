package migrate

import (
	"bytes"
	"context"
	"io"

	"github.com/diarchy/diarchy/examples/migrate/guests"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/raftengine/raftimport"
)

// Import loads the data of the stopped servers into the new group. It fails if that has had a command.
func (s *After) Import(ctx context.Context, old []raftimport.Server) error {
	var backup bytes.Buffer
	_, err := raftimport.WriteBackup(ctx, &backup, raftimport.Config{Servers: old, FSM: new(guests.List), Options: options})
	if err != nil {
		return err
	}
	_, err = s.Node.Framework().Restore(ctx, "guests", &backup, service.RestoreOptions{OnlyEmpty: true})
	return err
}

// TakeBack replaces the old cluster's state with a backup of the group. Call it on the leader.
func (s *Before) TakeBack(ctx context.Context, backup io.Reader) error {
	var state bytes.Buffer
	meta, err := raftimport.WriteSnapshot(ctx, &state, backup, options.Name)
	if err != nil {
		return err
	}
	return s.Raft.Restore(meta, &state, timeout)
}
