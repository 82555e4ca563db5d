package streamnet

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// absences logs once when a node becomes unreachable, and once when it can be reached
// again, however many engines and groups dial it.
type absences struct {
	log    *slog.Logger
	nameOf func(engine.NodeID) (string, bool)

	mu    sync.Mutex
	nodes map[engine.NodeID]absence // nodes whose last dial failed
	names map[engine.NodeID]string  // names of all nodes ever reached
}

type absence struct {
	since time.Time
	told  bool
}

// absentAfter is how long a node must be unreachable before it is logged. So a node
// that only reopens a connection is not logged.
const absentAfter = time.Second

func newAbsences(c *Config) *absences {
	return &absences{log: c.Logger, nameOf: c.NameOf, nodes: map[engine.NodeID]absence{}, names: map[engine.NodeID]string{}}
}

// The method "dialed" records the result of a dial. A refusal proves that the node can
// be reached. A dial that was cancelled on this side says nothing about the node.
func (a *absences) dialed(to engine.NodeID, name string, err error) {
	var refused *engine.RefusedError
	a.mu.Lock()
	defer a.mu.Unlock()
	now, absent := a.nodes[to]
	switch {
	case err == nil || errors.As(err, &refused):
		a.names[to] = cmp.Or(name, a.names[to])
		delete(a.nodes, to)
		if now.told {
			a.log.Info("a node can be reached again", "peer", a.name(to), "id", to, "after", time.Since(now.since).Round(time.Millisecond))
		}
	case errors.Is(err, context.Canceled), errors.Is(err, net.ErrClosed):
	case !absent:
		a.nodes[to] = absence{since: time.Now()}
	case !now.told && time.Since(now.since) >= absentAfter:
		now.told = true
		a.nodes[to] = now
		a.log.Warn("a node cannot be reached; its replicas fall behind", "peer", a.name(to), "id", to, "err", err)
	}
}

// name returns a node's name. The caller holds mu.
func (a *absences) name(id engine.NodeID) string {
	name, _ := a.nameOf(id)
	return cmp.Or(name, a.names[id])
}
