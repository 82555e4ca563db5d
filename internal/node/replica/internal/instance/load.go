package instance

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// Load is Restore within the job's budget. It stops reading when the job ends, even if the state machine ignores its context.
func (in *Instance) Load(ctx context.Context, info *statefile.Info, r io.Reader, host []byte) error {
	defer in.claim.Release()
	defer in.job.AbortOnShortage(in.Machine)()
	return Restore(ctx, in.Machine, info, io.TeeReader(r, in.claim), host)
}

// ErrNeedsRows is rare, so pages are captured before it is known who gets them.
var ErrNeedsRows = errors.New("the new machine is no database, and cannot take pages")

// PagesFit reports whether a database of the given size may be asked for its pages. They pass through a temporary file, which
// it may begin at the capture, and may finish even if the job ends.
func (l *Launcher) PagesFit(p budget.Purpose, databaseBytes int64) bool {
	return l.Budget.CheckDisk(p, 2*databaseBytes) == nil
}

// Succeed is Copy for the state of another version, which may lose the given fields.
func (in *Instance) Succeed(ctx context.Context, from *statefile.PayloadWriter, dropFields []string) error {
	if from.Pages && !in.Opened.Capabilities.SQL {
		return ErrNeedsRows
	}
	return in.Copy(fsm.WithHandover(ctx, fsm.Handover{DropFields: dropFields}), from)
}

// Copy loads a captured state.
func (in *Instance) Copy(ctx context.Context, from *statefile.PayloadWriter) error {
	var host []byte
	if in.Opened.Capabilities.Durable {
		host = from.Host
	}
	r, w := io.Pipe()
	written := make(chan struct{})
	go func() {
		defer close(written)
		b := bufio.NewWriterSize(statefile.Within(ctx, w), statefile.ChunkBytes)
		_, err := from.Machine.WriteTo(b)
		_ = w.CloseWithError(cmp.Or(err, b.Flush()))
	}()
	err := in.Load(ctx, &from.Info, r, host)
	_ = r.CloseWithError(cmp.Or(err, io.ErrClosedPipe))
	<-written
	return err
}

// A restoreError loses the machine, but does not say so: in a trial that would seem to mean the group's.
type restoreError struct {
	number uint64
	cause  error
}

func (e restoreError) Error() string {
	return fmt.Sprintf("restore snapshot of command %d: %v", e.number, e.cause)
}

func (e restoreError) Unwrap() []error { return []error{fsm.ErrLost, e.cause} }

// Restore restores a machine from the state in r, which info describes.
func Restore(ctx context.Context, m fsm.Machine, info *statefile.Info, r io.Reader, host []byte) error {
	i := fsm.SnapshotInfo{
		Index: info.Number, Time: info.Time, Name: info.MachineName, Version: info.MachineVersion, Size: -1, Host: host,
	}
	if err := m.Restore(ctx, i, r); err != nil {
		return restoreError{info.Number, err}
	}
	// If the machine has not read everything, it may have missed damage at the end of
	// the snapshot.
	if n, err := io.Copy(io.Discard, r); err != nil {
		return fmt.Errorf("restore snapshot: %w", err)
	} else if n > 0 {
		return fmt.Errorf("%w: the machine left %d bytes of its snapshot unread", fsm.ErrLost, n)
	}
	return nil
}
