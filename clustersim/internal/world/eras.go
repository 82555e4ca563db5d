package world

import (
	"bytes"
	"context"
	"maps"
	"math/rand/v2"
	"path"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/eras"
)

// The counters of switches that no log or metric shows.
const (
	voidEntries   = "entries follow a seal, and are void"
	startInSwitch = "a node starts during a switch"
)

// A SwitchFault strikes at some moment of the group's next switch. It returns when it is undone, or when ctx
// has ended without that moment.
type SwitchFault func(ctx context.Context, r *rand.Rand, group string)

// watchSeals returns drivers whose engines count the entries that they commit after a seal.
func (w *World) watchSeals(drivers map[string]engine.Driver) map[string]engine.Driver {
	drivers = maps.Clone(drivers)
	for name, d := range drivers {
		inner := d.New
		d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			c.Host = &sealWatch{Host: c.Host, w: w}
			return inner(ctx, c)
		}
		drivers[name] = d
	}
	return drivers
}

type sealWatch struct {
	engine.Host
	w      *World
	sealed bool
}

// Announce implements engine.Host.
func (s *sealWatch) Announce(entries []engine.Entry, through engine.Position) {
	for i := range entries {
		if _, seal := eras.SealOf(&entries[i]); seal {
			s.sealed = true
		} else if s.sealed {
			s.w.Count(voidEntries)
		}
	}
	s.Host.Announce(entries, through)
}

// countStartInSwitch looks at the records from which a process is about to start.
func (c *Computer) countStartInSwitch() {
	const all = DataDir + "/groups"
	groups, _ := c.Disk.FS().List(all)
	for _, g := range groups {
		if bytes.Contains(c.Disk.FS().Bytes(path.Join(all, g.Name(), "group.json")), []byte(`"switch":`)) {
			c.w.Count(startInSwitch)
		}
	}
}
