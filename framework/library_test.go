package framework_test

import (
	"context"
	"slices"
	"strings"
	"testing"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
)

// notesOnSQLite opens as a plugin on SQLite does.
type notesOnSQLite struct {
	notes
	interpreter string
	checksFile  bool
}

func (m *notesOnSQLite) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.notes.Open(ctx)
	o.Capabilities.SQL, o.Process = true, &fsm.Process{Interpreter: m.interpreter}
	if m.checksFile {
		o.CheckFile = func(context.Context) ([]string, error) { return nil, nil }
	}
	return o, err
}

func TestStatusNamesBuildsWhoseLibraryLosesCommits(t *testing.T) {
	interpreters := map[string]string{
		"python": "CPython 3.11.2, SQLite 3.40.1", "renewed": "CPython 3.11.2, SQLite 3.40.1", "go": "go1.26.0, SQLite 3.51.0",
		"node": "Node 24.16.0, ICU, SQLite 3.51.2", "fixed": "Node 24.16.0, SQLite 3.51.3", "foreign": "",
	}
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := newRig(t, driver)
		r.tune = func(c *NodeConfig) {
			c.Machines = func(group, _ string) (fsm.Factory, error) {
				return func(context.Context) (fsm.Machine, error) {
					return &notesOnSQLite{interpreter: interpreters[group], checksFile: group == "renewed"}, nil
				}, nil
			}
		}
		n := r.form(1)[0]
		for group := range interpreters {
			r.create(n, group, 1)
			r.propose(n, group, "a")
		}
		var named []string
		for _, p := range r.healthOf(n).Problems {
			if p.Name == "library-unsafe" && strings.Contains(p.Text, "builtin:notes") {
				named = append(named, p.Groups...)
			}
		}
		if slices.Sort(named); !slices.Equal(named, []string{"node", "python"}) {
			t.Errorf("the status names %q", named)
		}
	})
}
