package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/staging"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// exportPatience is how long an export waits for the machine, which only has to tell the last number.
const exportPatience = time.Second

// Export, called on the leader, writes the oldest state from which this replica has the whole log, and that log.
func (g *Group) Export(ctx context.Context, w io.Writer) (rep service.SnapshotReport, err error) {
	pass := g.a.passFor(life.Export)
	committed, err := g.a.confirmLeader(ctx)
	if err = cmp.Or(err, pass.check()); err != nil {
		return rep, err
	}
	if g.a.life().Halt() == nil {
		wait, cancel := context.WithTimeout(ctx, exportPatience)
		_ = g.a.progress.WaitAt(wait, committed) // the report says if it has not got there
		cancel()
	}
	file, rep, err := g.consensus.exporter.CopyOldest(ctx, committed)
	if err != nil {
		return rep, err
	}
	defer file.Remove()
	if err := pass.check(); err != nil {
		return rep, err
	}
	rep.Bytes, err = io.CopyBuffer(statefile.Within(ctx, w), file, make([]byte, statefile.ChunkBytes))
	return rep, err
}

// describeExport returns the head of an export that begins with the given state, and ends now. It has the entries
// that are committed but not applied too, because the applier may have looked ahead at them.
func (s *shared) describeExport(at, committed engine.Position, first *statefile.Info) *statefile.ExportHead {
	c := s.cfg
	opened, _ := s.handle.OpenedAs()
	applied, number, groupTime, history := s.progress.Get()
	rep := service.SnapshotReport{
		Number: number, Position: applied, History: history, MachineName: opened.Name, MachineVersion: opened.Version, Skipped: *s.skipped.Load(),
	}
	if applied < at { // the machine has not loaded the snapshot yet
		rep, groupTime = s.snapshotReport(first, at), first.Time
	}
	rep.Export = &service.ExportReport{AfterNumber: first.Number, AfterTime: first.Time, Time: groupTime, Unexecuted: committed > rep.Position}
	return &statefile.ExportHead{
		Group: c.Identity.Name, GroupID: c.Identity.ID, Incarnation: c.Identity.Incarnation, SnapshotReport: rep,
		First: at, Last: max(rep.Position, committed, s.queue.Committed()), Active: first.Active.Name,
		FirstMachine: c.MachineName, FirstQuota: c.FirstQuota, CreatedLevel: c.CreatedLevel, Limits: c.Limits, Recreated: c.Recreated,
	}
}

// ExportCopy is Group.Export for the copy of a stopped replica, which a recovery has made the only member of its group. It
// runs the engine without an applier or a machine, so nothing is proposed, and the export ends where the replica's log did.
// No machine has numbered the commands: the report's Position is that end, and its Number that of the export's first state.
func ExportCopy(ctx context.Context, c GroupConfig, w io.Writer) (rep service.SnapshotReport, err error) {
	c.Snapshots.BytesPerSec = math.MaxInt64
	c.WithDefaults()
	dir := dataDirOf(&c)
	staged, err := staging.New(dir.FS, dir.Path(stagedDir), nil)
	if err != nil {
		return rep, err
	}
	s := newShared(&c, drawOrigin(), dir, staged, func() {})
	defer s.cancel()
	log, err := startConsensus(ctx, s)
	if err != nil {
		return rep, fmt.Errorf("start the engine: %w", err)
	}
	defer func() { err = errors.Join(err, log.close(context.WithoutCancel(ctx))) }()
	end, err := awaitOwnEnd(ctx, log)
	if err != nil {
		return rep, err
	}
	file, rep, err := log.exporter.CopyOldest(ctx, end)
	if err != nil {
		return rep, err
	}
	defer file.Remove()
	rep.Position = end
	rep.Bytes, err = io.CopyBuffer(statefile.Within(ctx, w), file, make([]byte, statefile.ChunkBytes))
	return rep, err
}

// awaitOwnEnd returns where the log of a group's only member ends, once that has elected itself.
func awaitOwnEnd(ctx context.Context, log *consensus) (engine.Position, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for {
		end, err := log.awaitReadIndex(ctx)
		if err == nil {
			return end, nil
		}
		if stopped := log.status().Err; stopped != nil || !notify.Sleep(ctx, 10*time.Millisecond) {
			return 0, fmt.Errorf("the engine does not offer its log: %w", errors.Join(err, stopped))
		}
	}
}
