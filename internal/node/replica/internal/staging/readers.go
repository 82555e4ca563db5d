package staging

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

const (
	// readerLookEvery is how often the disk is measured during a read. A sort can write a gigabyte a second.
	readerLookEvery = 10 * time.Millisecond
	// readerBytesMin may always be taken during a read, because the logs grow beside it.
	readerBytesMin = 4 << 20
)

// ErrReaderTakesDisk is the cause with which [Budget.WatchReader] ends a read.
var ErrReaderTakesDisk = engine.ErrNoRoom.Because("the read was ended, because a quarter of the spare disk was taken while it ran, " +
	"probably by its sorts: select less, add an index, or use a copy (see 'diarchy backup sqlite')")

// WatchReader returns the context for a read of a machine's database, and the function to call after it.
//
// The files of its sorts have no names, and another process may write them. So the budget watches the disk instead:
// the context ends when a quarter of the room above the reserve has gone during the read. The rest is for what a
// sort writes until it has stopped. A quick read ends before the first look.
func (b *Budget) WatchReader(ctx context.Context) (_ context.Context, done func()) {
	if b == nil {
		return ctx, func() {}
	}
	ctx, end := context.WithCancelCause(ctx)
	first := time.AfterFunc(readerLookEvery, func() {
		disk := b.disk()
		if disk.Size == 0 {
			return
		}
		looks := time.NewTicker(readerLookEvery)
		defer looks.Stop()
		// The most that was left counts, because the sort before this one may still have had its files at the first look.
		for most := disk.Left(); most-disk.Left() <= max(most/4, readerBytesMin); most = max(most, disk.Left()) {
			select {
			case <-looks.C:
				disk = b.disk()
			case <-ctx.Done():
				return
			}
		}
		end(ErrReaderTakesDisk)
	})
	return ctx, func() {
		first.Stop()
		end(nil)
	}
}
