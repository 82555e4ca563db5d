package catalogue

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
)

// The catalogue is the machine of the system group. It runs inside the nodes that host
// that group. All other nodes read it over the peer service (package metadata). Its state
// is in state.go, and its commands are in apply.go.

// MachineName is the catalogue's name in GroupSpec.Machine.
const MachineName = "builtin:catalogue"

// OpenedName is the name that snapshots and backups of the catalogue have.
const OpenedName = "diarchy/catalogue"

// SnapshotBytesMax limits the size of a snapshot that Restore reads.
const SnapshotBytesMax = 64 << 20

// Machine is an fsm.Machine. A published state is never modified: Apply changes a copy
// and then replaces the state. So Query and Snapshot need no lock and see only whole
// batches.
type Machine struct {
	fsm.Base
	state atomic.Pointer[State]
	// publish, if set, is called with each new state, but not after refused commands. A
	// node repeats a refused command when the state changes, so a call after a refusal
	// could make the node repeat the command for ever.
	publish func(*State)
	least   int // see KeepLevel
}

// New returns an empty catalogue. The given function gets each new state (see
// Machine.publish), and may be nil.
func New(publish func(*State)) *Machine {
	c := &Machine{publish: publish}
	c.state.Store(&State{Format: Format})
	return c
}

// Open implements fsm.Machine.
func (c *Machine) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: OpenedName, Version: "1", Capabilities: fsm.Capabilities{QueriesIgnoreTime: true}}, nil
}

// Apply implements fsm.Machine.
func (c *Machine) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	if len(b.Entries) == 0 {
		return nil
	}
	next, changed := c.state.Load().clone(), false
	for i, e := range b.Entries {
		next.Number = e.Index
		answer, err := next.apply(e.Data)
		results[i] = result(answer, err)
		changed = changed || err == nil
	}
	if err := checkLevel(next); err != nil {
		return err
	}
	if c.state.Store(next); changed {
		c.announce(next)
	}
	return nil
}

func (c *Machine) announce(s *State) {
	if c.publish != nil {
		c.publish(s)
	}
}

// Query implements fsm.Machine. Every query returns the whole state as JSON.
func (c *Machine) Query(context.Context, fsm.Query) ([]byte, error) {
	return json.Marshal(c.state.Load())
}

// Snapshot implements fsm.Machine.
func (c *Machine) Snapshot(context.Context) (fsm.Snapshot, error) {
	return snapshot{c.state.Load()}, nil
}

type snapshot struct{ state *State }

func (s snapshot) WriteTo(w io.Writer) (int64, error) {
	b, err := json.Marshal(s.state)
	if err != nil {
		return 0, err
	}
	n, err := w.Write(b)
	return int64(n), err
}

func (snapshot) Release() {}

// KeepLevel sets the lowest feature level that a restored state may have. Old logs
// may have entries that replace the catalogue by a backup. Such a backup
// may be from before the cluster reached this level, but a cluster's level must never fall.
func (c *Machine) KeepLevel(l int) { c.least = l }

// Restore implements fsm.Machine.
func (c *Machine) Restore(_ context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	b, err := io.ReadAll(io.LimitReader(r, SnapshotBytesMax+1))
	if err != nil {
		return err
	}
	if len(b) > SnapshotBytesMax {
		return fmt.Errorf("catalogue snapshot over %d bytes", SnapshotBytesMax)
	}
	s, err := Decode(b)
	if err != nil {
		return err
	}
	// info.Index is the number of commands that the group has executed. s.Number may be lower if the
	// state comes from a backup, but the numbers of a group's commands must never go back.
	s.Number = max(s.Number, info.Index)
	if s.FeatureLevel() < c.least {
		s.Level = c.least
		s.Nodes = slices.DeleteFunc(s.Nodes, func(n Node) bool { return !s.HasReplicas(n.ID) }) // a node without replicas can register again
	}
	c.state.Store(s)
	c.announce(s)
	return nil
}

// Decode decodes a state from Query or Snapshot.
func Decode(b []byte) (*State, error) {
	s := new(State)
	if err := json.Unmarshal(b, s); err != nil {
		return nil, fmt.Errorf("decode the catalogue: %w", err)
	}
	if s.Format != Format {
		return nil, fmt.Errorf("catalogue of format %d: this version reads format %d", s.Format, Format)
	}
	return s, checkLevel(s)
}

// checkLevel returns an error if this release cannot work at the state's feature level.
func checkLevel(s *State) error { return level.Check("the cluster", s.FeatureLevel()) }

// refusal is the encoding of a refused command's error in fsm.Result.Value. It keeps
// the error's code.
type refusal struct {
	Code engine.Code `json:"code"`
}

func result(answer any, err error) fsm.Result {
	if err != nil {
		e := engine.AsError(err)
		value, _ := json.Marshal(refusal{e.Code})
		return fsm.Result{Value: value, Err: e.Error()}
	}
	if answer == nil {
		return fsm.Result{}
	}
	value, err := json.Marshal(answer)
	if err != nil {
		return fsm.Result{Err: err.Error()}
	}
	return fsm.Result{Value: value}
}

// ReadAnswer decodes the receipt of a catalogue command. If the last argument is not nil,
// the answer is decoded into it.
func ReadAnswer(r service.Receipt, into any) error {
	if r.Err != "" {
		var refusal refusal
		if err := json.Unmarshal(r.Value, &refusal); err != nil || refusal.Code == "" {
			return engine.ErrInternal.Because("the catalogue said: %s", r.Err)
		}
		return &engine.Error{Code: refusal.Code, Happened: engine.No, Message: r.Err}
	}
	if into == nil {
		return nil
	}
	if len(r.Value) == 0 {
		return errors.New("the catalogue gave no answer")
	}
	return json.Unmarshal(r.Value, into)
}
