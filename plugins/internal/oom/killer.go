package oom

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/diarchy/diarchy/internal/base/system/memlimit"
	"github.com/diarchy/diarchy/internal/machine/portion"
)

// A Killer watches the processes of one host. It has a goroutine while there are any. The zero value is ready, and safe for
// concurrent use.
type Killer struct {
	mu    sync.Mutex
	kills map[int]func(error) // by PID
	stop  chan struct{}       // closed when the last process is removed
}

// Watch adds a process. Call remove before the process is reaped. The function kill gets an error that wraps
// portion.ErrOutOfMemory, and should briefly wait for the process's end. It may be called after remove.
func (k *Killer) Watch(pid int, kill func(reason error)) (remove func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.kills) == 0 {
		k.kills, k.stop = map[int]func(error){}, make(chan struct{})
		go k.run(k.stop)
	}
	k.kills[pid] = kill
	return func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		if delete(k.kills, pid); len(k.kills) == 0 {
			close(k.stop)
		}
	}
}

func (k *Killer) run(stop <-chan struct{}) {
	measure := memlimit.HeadroomGauge()
	var p policy
	var checkedAt int64 // the free bytes at the last check, which costs a read for each process
	for {
		h := measure()
		due := time.After(interval(h))
		if h.Limit != 0 && max(h.Free-checkedAt, checkedAt-h.Free) >= noise(h) {
			checkedAt = h.Free
			k.check(&p, h)
		}
		select {
		case <-due:
		case <-stop:
			return
		}
	}
}

func (k *Killer) check(p *policy, h memlimit.Headroom) {
	k.mu.Lock()
	kills := maps.Clone(k.kills)
	k.mu.Unlock()
	now := sample{h, make(map[int]int64, len(kills))}
	for pid := range kills {
		now.sizes[pid] = memlimit.Anonymous(pid)
	}
	if pid := p.victim(now); pid != 0 {
		kills[pid](fmt.Errorf("%w: it grew to %d MiB, and left only %d MiB of the %d MiB that the node's container or control group allows",
			portion.ErrOutOfMemory, now.sizes[pid]>>20, max(0, h.Free)>>20, h.Limit>>20))
	}
}
