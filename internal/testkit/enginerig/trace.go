package enginerig

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/trace"
	"github.com/diarchy/diarchy/internal/trace/diagram"
)

// Traced checks the trace of a group of three in virtual time.
type Traced struct {
	t   *testing.T
	rec *trace.Recorder
}

const tracedGroup = "traced"

// Trace makes replicas report their events. They must not have started.
func Trace(t *testing.T, configs ...*engine.Config) Traced {
	rec := trace.NewRecorder(1 << 14)
	for _, c := range configs {
		source := trace.Source{Node: string(c.Self), Self: c.Self, Group: tracedGroup}
		c.Trace = func(e engine.TraceEvent) {
			rec.Add(trace.Event{At: time.Now().UnixNano(), Source: source, TraceEvent: e})
		}
	}
	return Traced{t, rec}
}

func (x Traced) record(f func()) *trace.Recording {
	x.t.Helper()
	time.Sleep(100 * time.Millisecond)
	began := time.Now()
	f()
	time.Sleep(100 * time.Millisecond)
	r, err := x.rec.Since(tracedGroup, began)
	if err != nil {
		x.t.Fatal(err)
	}
	return r
}

// CheckWrite checks that one command is sent to both followers in the named message, synced by all, and committed.
func (x Traced) CheckWrite(write func(...string) engine.Position, message string) {
	x.t.Helper()
	command := strings.Repeat("x", 1000)
	var r *trace.Recording
	traffic, err := x.rec.Count(tracedGroup, func() { r = x.record(func() { write(command) }) })
	if err != nil || len(traffic.Messages) == 0 {
		x.t.Fatalf("traffic %+v, error %v", traffic, err)
	}
	m := traffic.Messages[0]
	if m.Name != message || m.Count != 2 || m.Commands != 2 || m.PayloadBytes != 2000 || m.Bytes <= 2000 || m.Bytes > 3000 {
		x.t.Errorf("the command was sent as %+v", m)
	}
	if traffic.Syncs != 3 || traffic.SyncedCommands != 3 {
		x.t.Errorf("%d syncs with %d commands, want 3 with 3", traffic.Syncs, traffic.SyncedCommands)
	}
	scene := r.Operation(true, 50*time.Millisecond)
	if slices.ContainsFunc(scene.Steps, func(s diagram.Step) bool { return s.Unfinished }) {
		x.t.Errorf("a message or a write has only one end: %+v", scene.Steps)
	}
	x.expect(scene, message, "syncs its log", "commits 1 command")
}

// CheckRead checks that a read needs the named messages.
func (x Traced) CheckRead(read func(), messages ...string) {
	x.t.Helper()
	x.expect(x.record(read).Operation(false, 5*time.Millisecond), messages...)
}

// CheckFailover checks that the function replaces the leader and commits a command, with the given steps.
func (x Traced) CheckFailover(replace func(), steps ...string) {
	x.t.Helper()
	f, err := x.record(replace).Failover("cut off")
	if err != nil || f.DetectionUS <= 0 || f.ElectionUS <= 0 || f.FirstCommitUS <= 0 || len(f.Reasons) == 0 {
		x.t.Fatalf("failover %+v, error %v", f, err)
	}
	x.expect(f.Scene, steps...)
}

// expect checks that a scene has finished steps whose texts begin as given, in this order.
func (x Traced) expect(scene diagram.Scene, texts ...string) {
	x.t.Helper()
	rest := scene.Steps
	for _, text := range texts {
		i := slices.IndexFunc(rest, func(s diagram.Step) bool { return strings.HasPrefix(s.Text, text) && !s.Unfinished })
		if i < 0 {
			x.t.Fatalf("no step %q in its place: %+v", text, scene.Steps)
		}
		rest = rest[i+1:]
	}
}
