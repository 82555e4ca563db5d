package fsmhandle

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// slowQuerier is implemented by state machines in another process.
type slowQuerier interface {
	// SlowQuery names a query that has kept the state machine from its other calls for so long, or returns "".
	SlowQuery(lasted time.Duration) string
}

// Status describes the state machine. It leaves out upgrades, timers and failed snapshots.
func (h *Handle) Status(stallAfter time.Duration) service.MachineStatus {
	h.mu.Lock()
	defer h.mu.Unlock()
	l := h.life.Load()
	c := h.busy.measure(stallAfter)
	m := l.Status(c)
	if m.State == life.ShownSlow && h.current != nil {
		if q, ok := h.current.Machine.(slowQuerier); ok {
			if name := q.SlowQuery(c.Lasted); name != "" {
				m.Err = fmt.Sprintf("the query %s has held up its commands for %s", name, c.Lasted.Round(time.Millisecond))
			}
		}
	}
	m.Name, m.Version, m.Machine, m.UpgradedAt = h.opened.Name, h.opened.Version, h.active.Name, h.active.Since
	m.TypedCalls = h.opened.Capabilities.TypedCalls
	if p := h.opened.Process; p != nil && l.IsServing() {
		m.PID, m.SHA256, m.Started, m.Interpreter = p.PID, p.SHA256, p.Started, p.Interpreter
		m.LibraryBug = libraryBug(&h.opened)
	}
	if h.opened.Name != "" || h.opened.Process != nil {
		m.Build = new(BuildOf(&h.opened))
	}
	if p := h.restoring.Load(); p != nil {
		m.Err = fmt.Sprintf("restoring its snapshot: %.1f MB read", float64(p.BytesRead.Load())/1e6)
	}
	return m
}

// SetRestoring makes the status show how much of a snapshot was restored. nil ends that.
func (h *Handle) SetRestoring(p *statefile.PayloadReader) { h.restoring.Store(p) }

// OpenedAs returns the newest state machine's own description, and its statefile.ActiveMachine.Name.
func (h *Handle) OpenedAs() (fsm.Opened, string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.opened, h.active.Name
}

// BuildOf identifies the build of a state machine from its description.
func BuildOf(o *fsm.Opened) service.Build {
	b := service.Build{Version: service.ValidText(o.Version)}
	if p := o.Process; p != nil {
		b.SHA256, b.FilesSHA256, b.Interpreter = p.SHA256, p.FilesSHA256, p.Interpreter
	}
	return b
}

// libraryBug returns service.MachineStatus.LibraryBug for a plugin. Libraries report no version, so each bug is recognized
// by a capability that was released with its fix.
func libraryBug(o *fsm.Opened) string {
	if o.Capabilities.SQL && o.CheckFile == nil && hasWALResetBug(o.Process.Interpreter) {
		return "it can lose commits on SQLite before 3.51.3"
	}
	return ""
}

// hasWALResetBug is false for Go, whose library brings its own SQLite.
func hasWALResetBug(interpreter string) bool {
	_, version, _ := strings.Cut(interpreter, "SQLite ")
	var v [3]int
	_, err := fmt.Sscanf(version, "%d.%d.%d", &v[0], &v[1], &v[2])
	return err == nil && !strings.HasPrefix(interpreter, "go") && slices.Compare(v[:], []int{3, 51, 3}) < 0
}

// Seed returns the newest state machine's statefile.ActiveMachine.Seed.
func (h *Handle) Seed() fsm.Seed {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.active.Seed
}
