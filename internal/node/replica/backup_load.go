package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/budget"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// LoadBackup restores the state in an archive into an opened machine with the given name, which belongs to no group.
// It checks the archive like InspectBackup. After an error, the machine must not be used.
func LoadBackup(ctx context.Context, archive io.Reader, m fsm.Machine, name string) (BackupInfo, error) {
	return readPayload(archive, func(p *statefile.PayloadReader) error {
		if p.Info.MachineName != name {
			return engine.ErrInvalid.Because("the backup is of machine %q, and the program is %q", p.Info.MachineName, name)
		}
		return instance.Restore(ctx, m, &p.Info, p, nil)
	})
}

// TryBackup loads an archive of the group on a spare machine of the version that has written it. The group is not
// affected. The text says why the archive cannot be loaded, and is empty if it was. An error means that it was not tried
// to its end, which says nothing about the archive.
func (g *Group) TryBackup(ctx context.Context, archive io.Reader) (failure string, _ error) {
	return g.TrySizedBackup(ctx, archive, 0)
}

// TrySizedBackup is TryBackup for an archive of a known size, which stands for that of a state that is not counted.
func (g *Group) TrySizedBackup(ctx context.Context, archive io.Reader, bytes int64) (failure string, _ error) {
	ctx, cancel := g.a.whileOpen(ctx)
	defer cancel()
	var tried error
	_, err := readPayload(archive, func(p *statefile.PayloadReader) error {
		tried = g.a.tryLoad(ctx, budget.BackupTest, instance.Spec{Version: p.Info.Active.Name, Bytes: max(g.Usage().Size, bytes)}, p)
		return tried
	})
	switch {
	case err == nil:
		return "", nil
	case ctx.Err() != nil:
		return "", context.Cause(ctx)
	case budget.IsShortage(tried):
		return "", tried
	case errors.Is(tried, errNotStarted):
		return "", engine.ErrMachineDown.Because("%v", tried)
	}
	return service.ValidText(fmt.Sprintf("%.1000s", err)), nil
}

var errNotStarted = errors.New("a spare machine has not started")

// tryLoad loads a payload on a temporary state machine. A budget.Shortage and errNotStarted say nothing about the payload.
func (s *shared) tryLoad(ctx context.Context, why budget.Purpose, on instance.Spec, p *statefile.PayloadReader) error {
	return s.launcher.Run(ctx, why, func(ctx context.Context, job *instance.Job) error {
		in, err := job.Start(on)
		if err != nil {
			return fmt.Errorf("%w: %w", errNotStarted, err)
		}
		return in.Load(ctx, &p.Info, p, make([]byte, codec.HostHeadSize))
	})
}

// readPayload passes an archive's payload to a function while it checks the archive. It returns after the function.
func readPayload(archive io.Reader, load func(*statefile.PayloadReader) error) (BackupInfo, error) {
	payload, w := io.Pipe()
	loaded := make(chan error, 1)
	go func() {
		p, err := statefile.OpenPayload(payload)
		if err == nil {
			err = load(p)
			p.Close()
		}
		if err == nil {
			_, err = io.Copy(io.Discard, payload)
		}
		loaded <- err
		_ = payload.CloseWithError(err)
	}()
	info, _, err := statefile.ReadBackup(archive, w, io.Discard)
	select {
	case refusal := <-loaded: // it has come first, so it is the cause
		return info, cmp.Or(refusal, err)
	default:
		_ = w.CloseWithError(err)
		return info, cmp.Or(err, <-loaded)
	}
}
