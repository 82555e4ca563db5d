package peer

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/peerpb"
	"google.golang.org/grpc"
)

// ArchiveWriter counts the bytes written, and so knows whether an archive has begun.
type ArchiveWriter struct {
	W io.Writer
	n int64
}

func (c *ArchiveWriter) Write(b []byte) (int, error) {
	n, err := c.W.Write(b)
	c.n += int64(n)
	return n, err
}

// BrokeOff turns err into an error that is not retried, if a part of the archive was
// already written. A retry would append a second archive to the broken one.
func (c *ArchiveWriter) BrokeOff(err error) error {
	if err == nil || c.n == 0 {
		return err
	}
	return engine.ErrNoQuorum.Because("the download broke off after %d bytes (%s): discard it and take another", c.n, err)
}

// FetchBackup asks the peer, which leads the group, for the group's archive, and writes the
// archive to w.
func (p *Peer) FetchBackup(ctx context.Context, q *peerpb.BackupRequest, w *ArchiveWriter) (rep service.SnapshotReport, err error) {
	err = fetch(ctx, p, p.Bulk.Backup, q, w, &rep)
	return rep, err
}

// FetchExport is like FetchBackup, for the group's export.
func (p *Peer) FetchExport(ctx context.Context, q *peerpb.BackupRequest, w *ArchiveWriter) (rep service.SnapshotReport, err error) {
	err = fetch(ctx, p, p.Bulk.Export, q, w, &rep)
	return rep, err
}

// FetchLoan asks the peer, which follows this node's replica, for its state. It decodes the description into "loan".
func (p *Peer) FetchLoan(ctx context.Context, q *peerpb.LendRequest, w io.Writer, loan any) error {
	return fetch(ctx, p, p.Bulk.Lend, q, &ArchiveWriter{W: w}, loan)
}

type fetchCall[Q any] func(context.Context, Q, ...grpc.CallOption) (grpc.ServerStreamingClient[peerpb.Chunk], error)

// fetch copies a stream's bytes to a writer, and decodes the report at its end.
func fetch[Q any](ctx context.Context, from *Peer, call fetchCall[Q], q Q, w *ArchiveWriter, report any) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := call(ctx, q)
	if err != nil {
		return from.CallError(err, false, false)
	}
	for {
		c, err := stream.Recv()
		if err != nil {
			return w.BrokeOff(from.CallError(err, false, false))
		}
		if len(c.Report) > 0 {
			if err := json.Unmarshal(c.Report, report); err != nil {
				return fmt.Errorf("the report of node %s: %w", from.Name(), err)
			}
			return nil
		}
		if _, err := w.Write(c.Data); err != nil {
			return err
		}
	}
}

// SendRestore sends an archive to the leader, which restores it.
func (p *Peer) SendRestore(ctx context.Context, group engine.UUID, r io.Reader, o service.RestoreOptions) (rep service.SnapshotReport, err error) {
	ctx, sent := WatchSent(ctx)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := p.Bulk.Restore(ctx)
	if err != nil {
		return rep, p.CallError(err, true, sent.Load())
	}
	first := &peerpb.Chunk{Group: group[:], OnlyEmpty: o.OnlyEmpty, AnyVersion: o.AnyVersion, FromGroup: o.FromGroup, AcceptLoss: o.AcceptLoss}
	if err := stream.Send(first); err == nil {
		_, err = io.CopyBuffer(OnlyWriter{ChunkWriter(stream.Send)}, onlyReader{r}, make([]byte, ChunkBytes))
		if err != nil && !IsEnd(err) {
			return rep, engine.ErrInvalid.Because("read the backup: %s; nothing was changed", err)
		}
	}
	reply, err := stream.CloseAndRecv()
	if err != nil {
		return rep, p.CallError(err, true, true)
	}
	if err := json.Unmarshal(reply.Report, &rep); err != nil {
		return rep, engine.ErrMaybe.Because("the leader's report cannot be read: %s", err)
	}
	return rep, nil
}

// onlyReader hides everything but Read, so that io.CopyBuffer uses its buffer.
type onlyReader struct{ io.Reader }

// TailGroup passes the group's committed commands to the given function, in order. It
// begins with the command of the given number.
func (p *Peer) TailGroup(ctx context.Context, group engine.UUID, from uint64, each func(service.TailEntry) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := p.Tail(ctx, &peerpb.TailRequest{Group: group[:], From: from})
	if err != nil {
		return p.CallError(err, false, false)
	}
	for {
		m, err := stream.Recv()
		if err != nil {
			return p.CallError(err, false, false)
		}
		for _, e := range m.Entries {
			if err := each(service.TailEntry{Number: e.Number, Time: time.Unix(0, e.TimeNs), Data: e.Data}); err != nil {
				return err
			}
		}
	}
}

// UpgradeGroupWith asks the peer, which leads the group, to upgrade its machine.
func (p *Peer) UpgradeGroupWith(ctx context.Context, group engine.UUID, machine string, o service.UpgradeOptions) (rep service.UpgradeReport, err error) {
	call := p.PeerClient.Upgrade
	if o.DryRun {
		call = p.TryUpgrade
	}
	ctx, sent := WatchSent(ctx)
	reply, err := call(ctx, &peerpb.MachineRequest{
		Group: group[:], Machine: machine, DropFields: o.DropFields, Replay: o.Replay, AcceptFrom: o.AcceptFrom,
		AllowDowngrade: o.AllowDowngrade, RefuseDowngrade: !o.AllowDowngrade,
	})
	if err != nil {
		return rep, p.CallError(err, !o.DryRun, sent.Load())
	}
	if err := json.Unmarshal(reply.Report, &rep); err != nil {
		return rep, engine.ErrMaybe.Because("the leader's report cannot be read: %s", err)
	}
	return rep, nil
}

// RevertGroup asks the peer, which leads the group, to revert its last upgrade.
func (p *Peer) RevertGroup(ctx context.Context, group engine.UUID, o service.RevertOptions) (rep service.RevertReport, err error) {
	ctx, sent := WatchSent(ctx)
	reply, err := p.Revert(ctx, &peerpb.RevertRequest{Group: group[:], DryRun: o.DryRun, FromMachine: o.From, AcceptLoss: o.AcceptLoss})
	if err != nil {
		return rep, p.CallError(err, !o.DryRun, sent.Load())
	}
	if err := json.Unmarshal(reply.Report, &rep); err != nil {
		return rep, engine.ErrMaybe.Because("the leader's report cannot be read: %s", err)
	}
	return rep, nil
}
