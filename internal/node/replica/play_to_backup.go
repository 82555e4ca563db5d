package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/replica/internal/fsmhandle"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// PlayToBackup implements service.Service.Play. The export waits in PlaybackConfig.Dir, because it is read twice.
func PlayToBackup(ctx context.Context, c PlaybackConfig, export io.Reader, until service.Until, backup io.Writer) error {
	dir := dataDirOf(&GroupConfig{Dir: c.Dir})
	store, err := staging.New(dir.FS, dir.Path("export"), c.TempBudget)
	if err != nil {
		return err
	}
	file, err := store.Temp(staging.Restore)
	if err != nil {
		return err
	}
	defer file.Remove()
	if _, err := io.CopyBuffer(statefile.Within(ctx, file), export, make([]byte, statefile.ChunkBytes)); err != nil {
		return file.Blame(err)
	}
	x, err := OpenExport(ctx, file)
	if err != nil {
		return engine.ErrInvalid.Because("%s", err)
	}
	if until.Time != 0 && until.Time < x.Export.AfterTime {
		return fmt.Errorf("the log begins after %s", until)
	}
	p, err := x.Play(ctx, c)
	if err != nil {
		return err
	}
	defer p.Close()
	builds, err := p.playTo(until)
	if err != nil {
		return err
	}
	file.Remove()
	st := &p.a.st
	_, err = p.backup(backup, &service.PlayReport{
		Machine: cmp.Or(st.active.Name, p.a.cfg.MachineName), Time: st.time, Builds: &builds,
		Agreed: p.agreed, Differs: p.differs, StateCompared: p.a.opened.Capabilities.Digest,
	})
	return err
}

// firstHalvings gives a machine 64 commands at first. A batch that it cannot finish in time would end the playback.
const firstHalvings = 6

// playTo goes on in batches, and returns the builds that have executed commands. An error names the last point that was reached.
func (p *Playback) playTo(until service.Until) (builds []service.MachineBuild, _ error) {
	a := p.a
	a.pace.halvings = firstHalvings
	for p.wants(until, 0) {
		reached := service.LogPoint{Number: a.st.number, Time: a.st.time}
		var err error
		if p.next.Kind == engine.KindControl {
			if _, err = p.Next(); err == io.EOF {
				err = errors.New("the group is upgraded there, and the log lacks the outcome")
			}
		} else if err = a.ctx.Err(); err == nil {
			b := service.MachineBuild{Machine: cmp.Or(a.st.active.Name, a.cfg.MachineName), Build: fsmhandle.BuildOf(&a.opened)}
			if !slices.Contains(builds, b) {
				builds = append(builds, b)
			}
			mayJump := a.cfg.jumpsAfter(a.st.number) // then nobody knows the numbers of the following commands yet
			err = p.nextCommands(func(taken int) bool { return !mayJump && taken < a.pace.limit() && p.wants(until, taken) })
		}
		if err != nil {
			return nil, fmt.Errorf("the log can be played up to %s, and fails after it: %w", reached, err)
		}
	}
	switch {
	case p.nextErr != nil && p.nextErr != io.EOF:
		return nil, p.nextErr
	case until.Number != nil && a.st.number != *until.Number:
		return nil, fmt.Errorf("the log has no command %d: the nearest is %d, and numbers jump at a restore or a recovery, and in a recreated group", *until.Number, a.st.number)
	}
	return builds, nil
}

// wants reports whether the next entry is to be played, if so many commands before it wait in a batch.
func (p *Playback) wants(until service.Until, waiting int) bool {
	return p.nextErr == nil && (until.Number == nil || p.a.st.number+uint64(waiting) < *until.Number) && (until.Time == 0 || p.NextTime() <= until.Time)
}
