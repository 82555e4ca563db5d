package replica

import (
	"bytes"
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

func (r *rig) setLimits(l service.Limits, at uint64) {
	r.t.Helper()
	_, err := r.g.proposer.control(r.t.Context(), codec.Limits{Limits: l, At: at}.Append([]byte{byte(codec.ControlLimits)}))
	r.must(err)
}

// limitAdder makes a machine add its limit of results, whatever the command is.
type limitAdder struct {
	fsm.Machine
	limit      int
	cannotLoad *atomic.Bool
}

func (m *limitAdder) SetLimits(_, resultBytes int) { m.limit += resultBytes }

func (m *limitAdder) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	b.Entries = append([]fsm.Entry(nil), b.Entries...)
	for i := range b.Entries {
		b.Entries[i].Data = num(uint64(m.limit))
	}
	return m.Machine.Apply(ctx, b, results)
}

func (m *limitAdder) Restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	if m.cannotLoad.Load() {
		return errors.New("a bug")
	}
	return m.Machine.Restore(ctx, info, r)
}

func (r *rig) addLimits() (cannotLoad *atomic.Bool) {
	r.close()
	cannotLoad, factory := new(atomic.Bool), r.cfg.Machine
	r.cfg.CreatedLevel, r.cfg.Limits.ResultBytes, r.cfg.Limits.Sessions = level.LimitChanges, 100, 1
	r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
		m, err := factory(ctx)
		return &limitAdder{Machine: m, cannotLoad: cannotLoad}, err
	}
	r.open()
	return cannotLoad
}

func TestLimitsChangeAtOnePosition(t *testing.T) {
	durable, _ := onDiskVersions(t)
	for _, r := range []*rig{newRig(t, nil), durable} {
		r.addLimits()
		r.onApplier(func(a *applier) { a.snapshots.unsupported = true }) // so that the first restart replays the change
		r.expectResult(service.Command{}, num(100), false)
		var archive bytes.Buffer
		_, err := r.g.Backup(t.Context(), &archive)
		r.must(err)
		r.setLimits(service.Limits{ResultBytes: 1000, Sessions: 2}, 7)
		r.setLimits(service.Limits{ResultBytes: 5000}, 6)
		first, _ := r.session(1), r.session(2)
		for i, change := range []func(){func() {}, r.restart, r.snapshot, r.restart} {
			change()
			r.expectResult(service.Command{Session: service.Session{ID: first, Seq: uint64(i + 1)}}, num(uint64(1100+1000*i)), false)
		}
		r.must(r.restore(t.Context(), r.stagedFrom(archive.Bytes())))
		r.expectResult(service.Command{}, num(1100), false)
	}
}

func TestUnloadableStateDoesNotStopAChangeOfLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.addLimits().Store(true)
		r.expectResult(service.Command{}, num(100), false)
		r.setLimits(service.Limits{ResultBytes: 1000}, 1)
		r.expectResult(service.Command{}, num(200), false)
	})
}

// inOwnDir is a durable machine that ignores the directory of its replica.
type inOwnDir struct {
	*limitAdder
	dir string
}

func (m inOwnDir) Open(ctx context.Context) (fsm.Opened, error) {
	return m.limitAdder.Open(fsm.WithDir(ctx, m.dir))
}

func TestPlaybackUsesTheLimitsOfEachPosition(t *testing.T) {
	r, _ := onDiskVersions(t)
	r.addLimits()
	r.engine.FailSnapshots(errors.New("the export needs the log"))
	r.expectResult(service.Command{}, num(100), false)
	r.setLimits(service.Limits{ResultBytes: 1000}, 1)
	r.expectResult(service.Command{}, num(1100), false)
	file, _ := r.export()
	var sum []byte
	_, err := playAll(bytes.NewReader(file), func(ctx context.Context) (fsm.Machine, error) {
		m, err := r.cfg.Machine(ctx)
		return inOwnDir{m.(*limitAdder), t.TempDir()}, err
	}, func(p *Playback) { sum, _ = p.a.machine.Query(t.Context(), fsm.Query{}) })
	if err != nil || !bytes.Equal(sum, num(1100)) {
		t.Error(sum, err)
	}
}
