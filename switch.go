package diarchy

import (
	"context"

	"github.com/diarchy/diarchy/framework/service"
)

// SwitchOptions say what a group is to run on. What they leave out stays as it is.
type SwitchOptions = service.SwitchRequest

// SwitchReport is the answer of [Group.SwitchEngine].
type SwitchReport = service.SwitchReport

// SwitchEngine moves the group to another engine, another durability or other options of its engine, while
// it serves. An engine of your own must be in Config.Engines on every member. The cluster carries the switch
// out by itself; with o.Wait, SwitchEngine returns when it is finished. If something stands in the way, the
// error is engine.ErrConflict and nothing was changed. The call may be repeated, also by several nodes.
func (g *Group[C, R]) SwitchEngine(ctx context.Context, o SwitchOptions) (SwitchReport, error) {
	ctx, release := g.g.n.untilClosing(ctx)
	defer release()
	return g.g.n.Framework().SwitchEngine(ctx, g.g.name, o)
}
