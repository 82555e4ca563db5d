// Package reloadguard keeps the reload of a durable state machine from filling the disk for all of the node's groups.
//
// Nothing tells in advance what the files will take, and an earlier SDK does not bound its WAL. So a [Guard] stops the
// state machine at the budget's limit, and puts off the next attempt. It deletes nothing: reload_space.go in package replica
// does. "Why a reload may be discarded" in replica/DESIGN.md has the argument.
package reloadguard

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/budget"
)

// A Guard belongs to the applier's goroutine. The zero value knows of no reload.
type Guard struct {
	// until is where the log ended when the reload began. isReloading holds until the state machine is there.
	until       engine.Position
	isReloading bool
	// grant is set while the files have nothing but what this reload has loaded and executed.
	grant   *budget.Grant
	release func()

	discards int // in a row
	// Until retryAt, another attempt from this snapshot and with no more disk would end in the same way.
	retryAt  time.Time
	snapshot engine.Position
	freeMax  int64
}

const pauseMin, pauseMax = 15 * time.Second, time.Hour

// Begin announces a reload that ends at a position.
func (g *Guard) Begin(until engine.Position) { g.isReloading, g.until = true, until }

// Watch follows Begin if the files are new. It gets the disk as it was before any old ones were deleted. It may be repeated.
func (g *Guard) Watch(ctx context.Context, b *budget.Budget, m fsm.Machine, before service.Room) {
	if g.grant != nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	g.grant = b.BeginReload(ctx, before)
	stop := g.grant.AbortOnShortage(m)
	g.release = func() {
		stop()
		cancel()
	}
}

// End is called when the state machine is closed or halts. It may be repeated.
func (g *Guard) End() {
	if g.grant != nil {
		g.release()
	}
	g.grant, g.release, g.isReloading = nil, nil, false
}

// IsReloading holds from Begin to the reload's end.
func (g *Guard) IsReloading() bool { return g.isReloading }

// IsWatching holds from Watch to the reload's end.
func (g *Guard) IsWatching() bool { return g.grant != nil }

// Reach gets the positions of the state machine and of the log's end, and ends a reload that is over. The phase Running comes
// too early for that: after a restart, the replica does not know yet how much of its log is committed.
func (g *Guard) Reach(at, last engine.Position) {
	if at >= min(g.until, last) && g.Shortage() == nil {
		g.End()
		g.discards = 0
	}
}

// Shortage returns an error once the reload has reached its limit.
func (g *Guard) Shortage() error {
	if g.grant == nil || !budget.IsShortage(context.Cause(g.grant.Context())) {
		return nil
	}
	return context.Cause(g.grant.Context())
}

// Write gets the bytes that the state machine loads, and fails at the limit. That stops one within the node's process.
func (g *Guard) Write(b []byte) (int, error) { return len(b), g.Shortage() }

// IsToBlame reports whether the disk explains an error of the state machine, so that no command does.
func (g *Guard) IsToBlame(err error) bool {
	return g.grant != nil && budget.IsShortage(g.grant.Blame(err))
}

// BatchLimit lowers a number of commands after a discard, because no WAL is shorter than one batch.
func (g *Guard) BatchLimit(commands int) int {
	if !g.isReloading {
		return commands
	}
	return max(commands>>(8*g.discards), 1)
}

// NoteDiscard is called when files of so many bytes have been deleted. It returns the pause before the next attempt.
func (g *Guard) NoteDiscard(bytes int64, snapshot engine.Position, disk service.Room) time.Duration {
	pause := min(pauseMin<<min(g.discards, 10), pauseMax)
	g.discards++
	g.retryAt, g.snapshot, g.freeMax = time.Now().Add(pause), snapshot, disk.Free+bytes/8
	return pause
}

// IsPutOff holds after a discard, until its pause is over, or there is another snapshot or more space.
func (g *Guard) IsPutOff(snapshot engine.Position, disk budget.Gauge) bool {
	if time.Now().Before(g.retryAt) && snapshot == g.snapshot && disk().Free <= g.freeMax {
		return true
	}
	g.EndPause()
	return false
}

// EndPause allows the next attempt.
func (g *Guard) EndPause() { g.retryAt = time.Time{} }
