package replica

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/codec"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// LoadBackup restores the state in an archive into an opened machine with the given name, which belongs to no group.
// It checks the archive like InspectBackup. After an error, the machine must not be used.
func LoadBackup(ctx context.Context, archive io.Reader, m fsm.Machine, name string) (BackupInfo, error) {
	return readPayload(archive, func(p *statefile.PayloadReader) error {
		if p.Info.MachineName != name {
			return engine.ErrInvalid.Because("the backup is of machine %q, and the program is %q", p.Info.MachineName, name)
		}
		return restoreFrom(ctx, m, &p.Info, p, nil)
	})
}

// TryBackup loads an archive of the group on a spare machine of the version that has written it. The group is not
// affected. The text says why the archive cannot be loaded, and is empty if it was. An error means that it was not tried
// to its end, which says nothing about the archive.
func (g *Group) TryBackup(ctx context.Context, archive io.Reader) (failure string, _ error) {
	s := g.a.shared
	ctx, cancel := s.whileOpen(ctx)
	defer cancel()
	var unstarted error
	_, err := readPayload(archive, func(p *statefile.PayloadReader) error {
		m, remove, err := s.openSpare(ctx, p.Info.Active.Name)
		if unstarted = err; err != nil {
			return err
		}
		defer remove()
		return restoreFrom(ctx, m, &p.Info, p, make([]byte, codec.HostHeadSize))
	})
	switch {
	case err == nil:
		return "", nil
	case ctx.Err() != nil:
		return "", context.Cause(ctx)
	case unstarted != nil:
		return "", engine.ErrMachineDown.Because("a spare machine has not started: %v", unstarted)
	}
	return service.ValidText(fmt.Sprintf("%.1000s", err)), nil
}

// openSpare opens an empty machine that belongs to no group. The function closes it, and removes its data.
func (s *shared) openSpare(ctx context.Context, machine string) (_ fsm.Machine, remove func(), _ error) {
	dir, err := s.machineDirs.create(trialDirPrefix)
	if err != nil {
		return nil, nil, err
	}
	removeDir := s.machineDirs.abandon(dir)
	m, err := s.newMachine(ctx, machine)
	if err != nil {
		removeDir()
		return nil, nil, err
	}
	remove = func() {
		_ = m.Close() // its state is thrown away
		removeDir()
	}
	if _, err := m.Open(s.machineDirs.give(ctx, dir)); err != nil {
		remove()
		return nil, nil, err
	}
	return m, remove, nil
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
