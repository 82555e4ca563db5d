package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"connectrpc.com/connect"
	pb "github.com/diarchy/diarchy/client/clientpb"
)

// chunkBytes is how much of a backup one message carries.
const chunkBytes = 256 << 10

// SaveSnapshot writes a backup of the group to w. After an error the data in w is
// incomplete.
func (g *Group) SaveSnapshot(ctx context.Context, w io.Writer) (*pb.SnapshotReport, error) {
	return g.download(ctx, w, g.askBackup(false))
}

// Export writes the oldest state that the group still has, and all that it has committed since, to w.
// 'diarchy plugin replay' reads that. After an error the data in w is incomplete.
func (g *Group) Export(ctx context.Context, w io.Writer) (*pb.SnapshotReport, error) {
	return g.download(ctx, w, func(ctx context.Context, n *node) (*connect.ServerStreamForClient[pb.SaveSnapshotResponse], error) {
		return n.rpc.Export(ctx, &pb.ExportRequest{Group: g.name})
	})
}

// askFile asks a node for a backup or an export.
type askFile func(context.Context, *node) (*connect.ServerStreamForClient[pb.SaveSnapshotResponse], error)

func (g *Group) askBackup(stale bool) askFile {
	return func(ctx context.Context, n *node) (*connect.ServerStreamForClient[pb.SaveSnapshotResponse], error) {
		return n.rpc.SaveSnapshot(ctx, &pb.SaveSnapshotRequest{Group: g.name, Stale: stale})
	}
}

func (g *Group) download(ctx context.Context, w io.Writer, ask askFile) (*pb.SnapshotReport, error) {
	t := g.c.newTry(g, false, true)
	t.readOnly = true
	for {
		n, _, e := t.pick(g.c)
		if e != nil {
			return nil, e
		}
		written, rep, err := g.saveFrom(ctx, n, w, ask, false)
		if err == nil {
			return rep, nil
		}
		if e = fromConnect(err); written {
			e.Happened = No
			return nil, e // w already holds a part of the backup, so no retry can start over
		}
		if e = t.afterFailure(ctx, g.c, n, e); e != nil {
			return nil, e
		}
	}
}

// SaveStaleSnapshot writes a backup of one replica as it is: the replica on the node at
// Config.Addresses[0]. It needs no quorum and may lack acknowledged commands. After an error
// the data in w is incomplete.
func (g *Group) SaveStaleSnapshot(ctx context.Context, w io.Writer) (*pb.SnapshotReport, error) {
	n, e := g.c.firstNode()
	if e != nil {
		return nil, e
	}
	_, rep, err := g.saveFrom(ctx, n, w, g.askBackup(true), true)
	if err != nil {
		e = fromConnect(err)
		e.Happened = No
		return nil, e
	}
	return rep, nil
}

func (g *Group) saveFrom(ctx context.Context, n *node, w io.Writer, ask askFile, onlyNode bool) (written bool, rep *pb.SnapshotReport, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if _, e := n.reach(ctx, onlyNode || !g.c.hasOthers()); e != nil {
		return false, nil, e
	}
	s, err := ask(ctx, n)
	if err != nil {
		return false, nil, err
	}
	defer s.Close()
	for s.Receive() {
		m := s.Msg()
		if m.Report != nil {
			rep = m.Report
		}
		if len(m.Chunk) == 0 {
			continue
		}
		written = true
		if _, err := w.Write(m.Chunk); err != nil {
			return true, nil, &Error{Code: pb.CodeInvalid, Message: fmt.Sprintf("writing the backup: %v", err), cause: contextCause(err)}
		}
	}
	if err := s.Err(); err != nil {
		return written, nil, err
	}
	if rep == nil {
		return written, nil, errors.New("the backup was cut off")
	}
	return written, rep, nil
}

// RestoreSnapshot replaces the group's state by a backup. The leader first saves the present state, and
// the report names that file. It does not retry. If the
// answer is lost, look at Status: the group has a new history if the restore took
// effect.
func (g *Group) RestoreSnapshot(ctx context.Context, r io.Reader) (*pb.SnapshotReport, error) {
	return g.Restore(ctx, r, RestoreOptions{})
}

// RestoreOptions are the settings of Group.Restore.
type RestoreOptions struct {
	// OnlyEmpty restores only if the group has never executed a command. Otherwise the error's code
	// is CodeConflict, and nothing is changed.
	// The system group ignores it: the groups that its restore creates refuse commands until they are restored too.
	OnlyEmpty bool
	// AnyVersion restores a backup whichever version of the machine wrote it. Without it, a backup
	// of a newer version than the group's is refused with CodeUnsupported, and so is one whose
	// version cannot be compared with the group's.
	AnyVersion bool
	// FromGroup names the group that the backup is of. A group with data refuses another group's backup without it,
	// and every group refuses a backup that does not match it. The error's code is CodeConflict.
	FromGroup string
	// AcceptLoss restores even if the leader cannot save the present state first. Without it, that is CodeConflict.
	AcceptLoss bool
	// Access says whether a restore of the system group adds the backup's access rules, with tokens that may have been
	// revoked since. With nil, another cluster's backup that has rules is refused with CodeConflict. A backup never gives
	// rules back to its own cluster.
	Access *bool
	// InheritAccess is that setting for the groups that a restore of the system group creates.
	InheritAccess bool
}

// Restore works like RestoreSnapshot, with options.
func (g *Group) Restore(ctx context.Context, r io.Reader, o RestoreOptions) (*pb.SnapshotReport, error) {
	n, err := g.c.reachAny(ctx)
	if err != nil {
		return nil, err
	}
	if o.Access != nil && !*o.Access {
		if version, err := n.rpc.Version(ctx, &pb.VersionRequest{}); err != nil {
			return nil, fromConnect(err)
		} else if !slices.Contains(version.Features, pb.FeatureNoAccess) {
			return nil, &Error{Code: pb.CodeUnsupported, Message: "the node at " + n.addr + " runs a release that cannot leave the access rules out: upgrade it first; nothing was restored"}
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := n.rpc.RestoreSnapshot(ctx)
	if err != nil {
		return nil, fromConnect(err)
	}
	buf := make([]byte, chunkBytes)
	m := &pb.RestoreSnapshotRequest{Group: g.name, OnlyEmpty: o.OnlyEmpty, AnyVersion: o.AnyVersion, FromGroup: o.FromGroup, AcceptLoss: o.AcceptLoss}
	m.Access, m.InheritAccess = o.Access, o.InheritAccess
	for !m.Complete {
		k, err := io.ReadFull(r, buf)
		m.Chunk = buf[:k]
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			m.Complete = true
		case err != nil:
			return nil, &Error{Code: pb.CodeInvalid, Message: fmt.Sprintf("reading the backup: %v; nothing was restored", err)}
		}
		if err := s.Send(m); err != nil {
			break // CloseAndReceive returns the reason
		}
		m.Group = ""
	}
	rep, err := s.CloseAndReceive()
	if err != nil {
		return nil, fromConnect(err)
	}
	return rep, nil
}

// reachAny returns a node for a call that cannot be repeated. It goes round the known nodes once, and
// ends at the first index, for which it may have used a substitute.
func (c *Client) reachAny(ctx context.Context) (*node, error) {
	first := c.nextNode.Load()
	for i, left := first, c.nodeCount(); ; i, left = i+1, left-1 {
		n, err := c.nodeAt(i, i != first)
		if err != nil {
			return nil, err
		}
		if _, e := n.reach(ctx, n.isProven()); e == nil {
			return n, nil
		} else if left == 0 || ctx.Err() != nil {
			return nil, e
		}
	}
}
