// Package walgate lets the write-ahead log of a machine on SQLite start anew among readers.
//
// SQLite reuses its WAL only if a write finds no reader on it. Short reads in a row never leave that moment, so the
// WAL would grow by all that is written. When it is long and still grows, a [Gate] holds new readers back until it
// has shrunk. The package looks only at the size of the file, so it works for readers in any process, and no write
// ever waits for it.
package walgate

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

const (
	// longBytes is more than the libraries keep of a WAL that has started anew.
	longBytes = 64 << 20
	// lookEvery is how often the file is measured while readers come, and pollEvery while they wait.
	lookEvery, pollEvery = 50 * time.Millisecond, 5 * time.Millisecond
	// holdMax ends the wait if a long read or a snapshot keeps the WAL, or if no write comes to start it anew.
	holdMax = time.Second
)

// A Gate is safe for concurrent use.
type Gate struct {
	dir string

	mu     sync.Mutex
	looked time.Time
	size   int64         // at that look
	vainAt int64         // the size after a wait in vain, until the file shrinks
	opens  chan struct{} // nil while it is open
}

// New returns the gate for a machine's directory.
func New(dir string) *Gate { return &Gate{dir: dir} }

// Held returns nil if a reader may begin, or else a channel that is closed when it may.
func (g *Gate) Held() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.opens != nil || time.Since(g.looked) < lookEvery {
		return g.opens
	}
	before := g.size
	g.size, g.looked = g.measure(), time.Now()
	if g.size < before {
		g.vainAt = 0
	}
	// After a wait in vain the file must grow by half, so that a long read delays the others only a few times.
	if g.size > max(before, longBytes, g.vainAt+g.vainAt/2) {
		g.opens = make(chan struct{})
		go g.hold(g.size)
	}
	return g.opens
}

func (g *Gate) hold(size int64) {
	shrunk := false
	for began := time.Now(); !shrunk && time.Since(began) < holdMax; {
		time.Sleep(pollEvery)
		before := size
		size = g.measure()
		shrunk = size < before
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.size, g.vainAt = size, size
	if shrunk {
		g.vainAt = 0
	}
	close(g.opens)
	g.opens = nil
}

// measure returns 0 for what it cannot see. Readers then do not wait.
func (g *Gate) measure() (bytes int64) {
	entries, _ := os.ReadDir(g.dir)
	for _, e := range entries {
		if !strings.HasSuffix(e.Name(), ".db-wal") {
			continue
		}
		if info, err := os.Stat(filepath.Join(g.dir, e.Name())); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

// Wait returns when a reader may begin, or the error of ctx.
func (g *Gate) Wait(ctx context.Context) error {
	opens := g.Held()
	if opens == nil {
		return nil
	}
	select {
	case <-opens:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Select returns a Select that passes the gate first; nil for nil.
func (g *Gate) Select(run fsm.Select) fsm.Select {
	if run == nil {
		return nil
	}
	return func(ctx context.Context, s fsm.Statement) (fsm.Selection, error) {
		if err := g.Wait(ctx); err != nil {
			return fsm.Selection{}, err
		}
		return run(ctx, s)
	}
}
