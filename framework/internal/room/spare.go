package room

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

const spareLookEvery = 50 * time.Millisecond

// Spare runs work that the node can do without, such as a spare machine. That may take half of the memory and of the
// disk that the node has left, because a shortage would stop its groups. Spare returns ErrNoRoom at once if the need
// is greater. The need is only an estimate, so the context of the work also ends, with that cause, once the half is gone.
func (r *Watch) Spare(ctx context.Context, need Need, work func(context.Context) error) error {
	memory, disk := r.Memory(), r.Disk()
	check := func(memoryNow, diskNow service.Room) error {
		for _, each := range [...][2]service.Room{{memory, memoryNow}, {disk, diskNow}} {
			if before, now := each[0], each[1]; before.Size > 0 && now.Size > 0 && now.Left() < max(before.Left()/2, 0) {
				return engine.ErrNoRoom.Because("there is too little %s for a spare machine", before.Resource)
			}
		}
		return nil
	}
	expected := need.TakenFrom(service.NodeInfo{Memory: memory, Space: disk})
	if err := check(expected.Memory, expected.Space); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		for notify.Sleep(ctx, spareLookEvery) {
			if err := check(r.Memory(), r.Disk()); err != nil {
				cancel(err)
			}
		}
	}()
	return work(ctx)
}
