package typed

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"sync"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/envelope"
	"github.com/diarchy/diarchy/internal/machine/exactjson"
)

// Config describes a state machine with the state S. Only Name is required. Except for Migrate, its functions must not
// change the state.
type Config[S any] struct {
	// Name must never change: a state machine gets only the snapshots that were written under its name.
	Name string
	// Version identifies the format of the state and the commands. The default is "1".
	Version string

	// Migrate completes a state from another version's snapshot. The fields that both versions have are already decoded
	// into s. Read any others from snapshot, with [fsm.RestoreJSON]. To change a field's type, also change its JSON name.
	Migrate func(s *S, version string, snapshot []byte) error

	// Invariant says what must always hold; see [fsm.Invariant].
	Invariant func(s *S, last fsm.Step) error

	// Commands and Queries generate examples for tests; see [fsm.Draw] and [Command.MustEncode]. Next generates one
	// command that suits the state.
	Commands, Queries fsm.Examples
	Next              func(s *S, r *rand.Rand) []byte

	// Size returns the size of the state for the group's quota, and promises that commands call [fsm.Entry.CheckQuota].
	// It must be cheap.
	Size func(s *S) int64

	// QueriesIgnoreTime and RejectionsChangeState are those of [fsm.Capabilities].
	QueriesIgnoreTime     bool
	RejectionsChangeState bool
}

// A Machine is an [fsm.Machine] that keeps an S in memory. Embed it to add an optional interface, such as [fsm.RoomFreer].
type Machine[S any] struct {
	config    Config[S]
	router    envelope.Router[*Context]
	onNotice  func(*S, *Context, fsm.Notice, []fsm.Call)
	hasTimers bool
	mistake   error // in the arguments of New

	executor executor
	current  Context // reused for each command, timer and notice

	mu    sync.RWMutex // keeps queries from commands and Restore; the host keeps all else apart
	state S            // never moves, because the executor points to its timers
}

// An executor runs batches. The router decodes and encodes for it.
type executor = fsm.Typed[[]byte, []byte]

// New returns a state machine whose state is the struct S. The state starts as the zero value, except that its map fields
// are made. So are those that an older snapshot lacks.
//
// A snapshot is the state as JSON. If S would not survive that, as with an unexported or interface field, Open fails and
// names the field. The state must also be a tree, because a restore turns a shared pointer, map or slice into separate
// copies. That is checked with the invariant, in tests and upgrades. See docs/reference/state-types.md.
func New[S any](c Config[S], handlers ...Handler[S]) *Machine[S] {
	c.Version = cmp.Or(c.Version, "1")
	m := &Machine[S]{config: c}
	unchanged := func(data []byte) ([]byte, error) { return data, nil }
	m.executor = executor{Handle: m.command, Notice: m.notice, Decode: unchanged, Encode: unchanged, Locker: &m.mu}
	m.mistake = m.assemble(handlers)
	return m
}

func (m *Machine[S]) assemble(handlers []Handler[S]) error {
	if m.config.Name == "" {
		return errors.New("typed.Config needs a Name")
	}
	shape, err := shapeOf(reflect.TypeFor[S]())
	if err != nil {
		return err
	}
	for _, h := range handlers {
		if err := h.addTo(m); err != nil {
			return err
		}
	}
	if shape.timers != "" && !m.hasTimers {
		return fmt.Errorf("the timers in %s would never fire: add typed.OnTimer", shape.timers)
	}
	if shape.nestedCalls != "" && m.onNotice == nil {
		return fmt.Errorf("%s would keep abandoned calls: add typed.OnNotice, and call Drop there", shape.nestedCalls)
	}
	makeMaps(reflect.ValueOf(&m.state).Elem())
	return nil
}

// Open implements [fsm.Machine]. It reports any mistake in the arguments of [New].
func (m *Machine[S]) Open(context.Context) (fsm.Opened, error) {
	if m.mistake != nil {
		return fsm.Opened{}, m.mistake
	}
	c := &m.config
	o := fsm.Opened{
		Name: c.Name, Version: c.Version, Commands: c.Commands, Queries: c.Queries, Invariant: m.invariant, SnapshotCopies: 1,
		Capabilities: fsm.Capabilities{
			Ticks: m.hasTimers, Events: true, Callers: true, CanonicalSnapshots: true, QueriesIgnoreTime: c.QueriesIgnoreTime,
			TypedCalls: true, BatchedNotices: m.onNotice == nil, RejectionsChangeState: c.RejectionsChangeState, Seeded: true,
		},
	}
	if c.Next != nil {
		o.Next = fsm.Draw(func(r *rand.Rand) []byte { return c.Next(&m.state, r) })
	}
	if c.Size != nil {
		o.Size = func() int64 { return c.Size(&m.state) }
	}
	return o, nil
}

func (m *Machine[S]) invariant(_ context.Context, last fsm.Step) error {
	if err := checkValues(reflect.ValueOf(&m.state)); err != nil || m.config.Invariant == nil {
		return err
	}
	return m.config.Invariant(&m.state, last)
}

// Apply implements [fsm.Machine].
func (m *Machine[S]) Apply(ctx context.Context, b fsm.Batch, results []fsm.Result) error {
	return m.executor.Apply(ctx, b, results)
}

// Executing implements [fsm.Tracked].
func (m *Machine[S]) Executing() (source fsm.CrashSource, command uint64) {
	return m.executor.Executing()
}

func (m *Machine[S]) command(e fsm.Entry, request []byte) ([]byte, error) {
	return m.router.Call(m.contextOf(e), envelope.Command, request)
}

func (m *Machine[S]) notice(n fsm.Notice) {
	var withdrawn []fsm.Call
	for _, queue := range fieldsOf[fsm.Calls](&m.state) {
		withdrawn = append(withdrawn, queue.Withdraw(n)...)
	}
	if m.onNotice != nil {
		m.onNotice(&m.state, m.tickContext(), n, withdrawn)
	}
}

func (m *Machine[S]) contextOf(e fsm.Entry) *Context {
	m.current = Context{Entry: e, executor: &m.executor}
	return &m.current
}

func (m *Machine[S]) tickContext() *Context { return m.contextOf(fsm.Entry{Time: m.executor.Now()}) }

// timerContext tells apart the timers that fire at one time. Its hash reaches the state, so it must never change.
func (m *Machine[S]) timerContext(key string, at int64) *Context {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte(key), uint64(at)))
	c := m.tickContext()
	c.timer = binary.BigEndian.Uint64(sum[:])
	return c
}

// Query implements [fsm.Machine].
func (m *Machine[S]) Query(_ context.Context, q fsm.Query) ([]byte, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.router.Call(&Context{Entry: fsm.Entry{Index: q.Index, Time: q.Time, Data: q.Data}}, envelope.Query, q.Data)
}

// ViewState shows diarchy.Read a *S. Commands wait meanwhile.
func (m *Machine[S]) ViewState(view func(state any)) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	view(&m.state)
}

// Snapshot implements [fsm.Machine], with [fsm.SnapshotJSON].
func (m *Machine[S]) Snapshot(context.Context) (fsm.Snapshot, error) {
	return fsm.SnapshotJSON(&m.state)
}

// Restore implements [fsm.Machine]. It ignores the fields that S lacks: an upgrade checks that none is lost by accident.
func (m *Machine[S]) Restore(_ context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	migrates := m.config.Migrate != nil && info.Version != m.config.Version
	var snapshot []byte
	if migrates {
		var err error
		if snapshot, err = io.ReadAll(r); err != nil {
			return fmt.Errorf("read the snapshot: %w", err)
		}
		r = bytes.NewReader(snapshot)
	}
	var state S
	makeMaps(reflect.ValueOf(&state).Elem()) // first, so that a map that was saved as nil is nil again
	switch err := exactjson.Decode(r, &state); {
	case errors.Is(err, exactjson.ErrRead):
		return err
	case err != nil:
		return fmt.Errorf("the snapshot of version %q does not fit %T: %w", info.Version, state, err)
	}
	if migrates {
		if err := m.config.Migrate(&state, info.Version, snapshot); err != nil {
			return fmt.Errorf("migrate from version %q: %w", info.Version, err)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = state
	return nil
}

// Digest returns [fsm.ErrUnsupported]. Replicas compare their snapshots instead.
func (*Machine[S]) Digest(context.Context) ([]byte, error) { return nil, fsm.ErrUnsupported }

// Close implements [fsm.Machine].
func (*Machine[S]) Close() error { return nil }
