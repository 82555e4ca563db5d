package world

import (
	"context"
	"maps"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
)

// An EngineView is what one engine of a process says of its group's members. During a switch, a replica has two engines.
type EngineView struct {
	// Dir is the engine's directory. It is the same on all nodes, and differs between eras.
	Dir  string
	Self engine.NodeID
	engine.Membership
}

type openedEngine struct {
	engine.Engine
	group, dir string
	self       engine.NodeID
}

// noteEngines returns drivers whose engines EngineViews finds. It does not wrap those, which would hide their optional interfaces.
func (p *Process) noteEngines(drivers map[string]engine.Driver) map[string]engine.Driver {
	drivers = maps.Clone(drivers)
	for name, d := range drivers {
		open := d.New
		d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
			e, err := open(ctx, c)
			if err == nil {
				p.mu.Lock()
				defer p.mu.Unlock()
				others := slices.DeleteFunc(slices.Clone(p.engines), func(o openedEngine) bool { return o.dir == c.Dir })
				p.engines = append(others, openedEngine{e, c.Group.Name, c.Dir, c.Self})
			}
			return e, err
		}
		drivers[name] = d
	}
	return drivers
}

// EngineViews asks the process's running engines of a group. It needs no network.
func (p *Process) EngineViews(group string) (views []EngineView) {
	p.mu.Lock()
	engines := p.engines
	p.mu.Unlock()
	for _, e := range engines {
		if e.group != group {
			continue
		}
		if s := e.Status(); s.Role != engine.RoleStopped && p.Alive() {
			views = append(views, EngineView{e.dir, e.self, s.Membership})
		}
	}
	return views
}
