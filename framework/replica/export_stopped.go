package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/replica/internal/staging"
	"github.com/diarchy/diarchy/framework/replica/internal/statefile"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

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
	file, rep, err := log.exporter(end).copyOldest(ctx)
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
