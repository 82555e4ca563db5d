package verify

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/base/system/memlimit"
)

const (
	guardedBytesMax = 2 << 30
	guardEvery      = 50 * time.Millisecond
)

// A memoryGuard kills the processes that outgrow a limit, before a loop over a huge count exhausts the developer's computer.
// It can measure them only on Linux.
type memoryGuard struct {
	ctx       context.Context
	bytesMax  int64
	hasKilled atomic.Bool
}

// watch returns when the process or the guard has ended.
func (g *memoryGuard) watch(p *os.Process) {
	for notify.Sleep(g.ctx, guardEvery) && p.Signal(syscall.Signal(0)) == nil {
		if memlimit.Anonymous(p.Pid) > g.bytesMax {
			g.hasKilled.Store(true)
			_ = p.Kill() // it may have ended meanwhile
			return
		}
	}
}

// guardMemory runs a check, and guards the processes that start meanwhile.
func (p *processes) guardMemory(ctx context.Context, bytesMax int64, check func() error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	g := &memoryGuard{ctx: ctx, bytesMax: bytesMax}
	p.guard.Store(g)
	defer p.guard.Store(nil)
	err := check()
	if err != nil && g.hasKilled.Load() {
		return fmt.Errorf("%w; it was killed at %d MiB of memory: limit the counts and sizes that callers send", err, bytesMax>>20)
	}
	return err
}
