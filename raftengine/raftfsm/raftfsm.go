// Package raftfsm runs any raft.FSM, a state machine written for hashicorp/raft, as an
// [fsm.Machine]. It works with any engine, in the host's process or behind plugins/sdk. It does
// not run raft. Package raftimport brings the existing data along.
//
// Read raftfsm.go first. result.go converts the return values of Apply, and snapshot.go the
// snapshots.
//
// The FSM gets each command as a raft.Log. Its Index is the command's number (1, 2, 3, …), not
// a place in a log. Its Term is 1 and its Type LogCommand. Extensions are empty. AppendedAt is
// the leader's time in UTC, the only clock that the FSM may use. The FSM may keep Data, as with
// raft. The host calls the FSM as raft would: Apply (or ApplyBatch), Snapshot and Restore never
// run at the same time, but Persist may run during Apply. If the FSM panics or returns the
// wrong number of results, the machine fails, as described for [fsm.Machine].
package raftfsm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/reuse"
)

// Options supply what a raft.FSM lacks.
type Options struct {
	// Name and Version are those of [fsm.Opened]. If Name is empty, a restored snapshot's name
	// is not checked.
	Name, Version string

	// Query answers reads. Many goroutines call it, also during Apply. So it must take the
	// FSM's own lock, and must never see a half-applied command. If Query is nil, queries are
	// not supported.
	Query func(ctx context.Context, q fsm.Query) ([]byte, error)

	// EncodeResult converts the return value of Apply to bytes. It is not called if that value
	// is nil or an error. It must be deterministic. Its error is the command's
	// rejection, and undoes nothing. The default is [EncodeResult].
	EncodeResult func(result any) ([]byte, error)

	// CanonicalSnapshots promises that equal states persist equal bytes, so that replicas can compare their states.
	// See [fsm.Capabilities].
	CanonicalSnapshots bool

	// RejectionsChangeState says that Apply may change the state on purpose, and then return an error. See [fsm.Capabilities].
	RejectionsChangeState bool

	// Commands and Queries generate examples for 'diarchy plugin verify' and 'diarchy compare'. See [fsm.Draw].
	Commands, Queries fsm.Examples

	// Close, if set, releases the FSM's resources. raft.FSM has no such method.
	Close func() error
}

// ErrConfigurationStore is returned by New for an FSM that implements raft.ConfigurationStore.
// Engines do not tell machines about membership, so StoreConfiguration would never be called.
var ErrConfigurationStore = errors.New("raftfsm: the FSM is a raft.ConfigurationStore, but engines do not tell machines about membership: " +
	"remove StoreConfiguration and read membership from the group's status")

type machine struct {
	fsm         raft.FSM
	batching    raft.BatchingFSM // nil if the FSM does not implement it
	o           Options
	encodesJSON bool         // Options.EncodeResult was nil
	claim       *reuse.Claim // set by Open
	isRefused   bool         // by Open: the FSM is not this machine's to close
}

// New returns a machine that runs f. No raft.Raft may use f at the same time. If f is a
// raft.BatchingFSM, the machine calls its ApplyBatch. If f is a raft.ConfigurationStore, New
// returns [ErrConfigurationStore].
//
// A [fsm.Factory] should pass a new FSM each time. If it passes the same one, the machine refuses to open where that would
// harm the FSM's state. Backups and restores then have no trial, and an upgrade onto that FSM is refused. If the FSM is lost
// before the first snapshot, the process must be restarted. A new pointer to a wrapper around shared state is not noticed.
func New(f raft.FSM, o Options) (fsm.Machine, error) {
	if f == nil {
		return nil, errors.New("raftfsm: the FSM is nil")
	}
	if _, ok := f.(raft.ConfigurationStore); ok {
		return nil, ErrConfigurationStore
	}
	encodesJSON := o.EncodeResult == nil
	if encodesJSON {
		o.EncodeResult = EncodeResult
	}
	batching, _ := f.(raft.BatchingFSM)
	return &machine{fsm: f, batching: batching, o: o, encodesJSON: encodesJSON}, nil
}

func (m *machine) Open(ctx context.Context) (fsm.Opened, error) {
	if m.claim == nil {
		claim, err := reuse.Take(ctx, m.fsm)
		if m.claim, m.isRefused = claim, err != nil; err != nil {
			return fsm.Opened{}, fmt.Errorf("raftfsm: %w", err)
		}
	}
	return fsm.Opened{
		Name: m.o.Name, Version: m.o.Version, Commands: m.o.Commands, Queries: m.o.Queries,
		Capabilities: fsm.Capabilities{
			CanonicalSnapshots: m.o.CanonicalSnapshots, RejectionsChangeState: m.o.RejectionsChangeState,
			Seeded: true, // see result
		},
	}, nil
}

func (m *machine) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	if err := m.claim.Apply(); err != nil {
		return fmt.Errorf("raftfsm: %w", err)
	}
	logs := make([]raft.Log, len(b.Entries))
	for i, e := range b.Entries {
		logs[i] = logOf(e)
	}
	if m.batching == nil {
		for i := range logs {
			results[i] = m.result(m.fsm.Apply(&logs[i]), b.Seed)
		}
		return nil
	}
	if len(logs) == 0 {
		return nil
	}
	pointers := make([]*raft.Log, len(logs))
	for i := range logs {
		pointers[i] = &logs[i]
	}
	answers := m.batching.ApplyBatch(pointers)
	if len(answers) != len(logs) {
		return fmt.Errorf("raftfsm: ApplyBatch returned %d results for %d commands", len(answers), len(logs))
	}
	for i, a := range answers {
		results[i] = m.result(a, b.Seed)
	}
	return nil
}

// logOf copies the data, since a raft.FSM may keep the data and the host reuses the memory. The
// data of an empty command is never nil. So an FSM that distinguishes nil from empty data
// behaves the same on every replica.
func logOf(e fsm.Entry) raft.Log {
	return raft.Log{
		Index:      e.Index,
		Term:       1,
		Type:       raft.LogCommand,
		Data:       append(make([]byte, 0, len(e.Data)), e.Data...),
		AppendedAt: time.Unix(0, e.Time).UTC(),
	}
}

func (m *machine) Query(ctx context.Context, q fsm.Query) ([]byte, error) {
	if m.o.Query == nil {
		return nil, fsm.ErrUnsupported
	}
	return m.o.Query(ctx, q)
}

// ViewState implements diarchy.Viewer.
func (m *machine) ViewState(view func(state any)) { view(m.fsm) }

// Digest is not supported: a raft.FSM has no such method.
func (m *machine) Digest(context.Context) ([]byte, error) { return nil, fsm.ErrUnsupported }

func (m *machine) Close() error {
	defer m.claim.Release()
	if m.o.Close == nil || m.isRefused {
		return nil
	}
	return m.o.Close()
}
