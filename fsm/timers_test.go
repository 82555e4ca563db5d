package fsm_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
)

type takeLease struct {
	Name, Holder string
	Millis       int64
}

// leases is a machine with timers on fsm.Typed.
type leases struct {
	fsm.Base
	fsm.Typed[takeLease, string]
	can   fsm.Capabilities
	mu    sync.Mutex
	state leasesState
}

type leasesState struct {
	Held  fsm.Timers[string]
	Ended []string
}

func newLeases(can fsm.Capabilities) *leases {
	m := &leases{can: can}
	m.Locker = &m.mu
	m.Timers = m.state.Held.OnFire(func(t fsm.Timer[string]) { m.state.Ended = append(m.state.Ended, t.Key) })
	m.Handle = func(e fsm.Entry, c takeLease) (string, error) {
		if t, held := m.state.Held.Get(c.Name); held && t.Value != c.Holder {
			return "", errors.New("held by " + t.Value)
		}
		m.state.Held.Set(c.Name, e.Time+c.Millis*int64(time.Millisecond), c.Holder)
		return "yours", nil
	}
	return m
}

func (m *leases) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "leases", Capabilities: m.can, Commands: fsm.Draw(func(r *rand.Rand) []byte {
		return fmt.Appendf(nil, `{"Name":"l%d","Holder":"h%d","Millis":%d}`, r.IntN(5), r.IntN(3), r.IntN(3000))
	})}, nil
}

func (m *leases) Query(context.Context, fsm.Query) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return []byte(strings.Join(m.state.Ended, " ")), nil
}

func (m *leases) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(m.state) }

func (m *leases) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state, err = fsm.RestoreJSON[leasesState](r)
	return err
}

func TestMachineWithTimers(t *testing.T) {
	fsmtest.Run(t, fsmtest.InProcess(func() fsm.Machine { return newLeases(fsm.Capabilities{Ticks: true}) }), fsmtest.Options{})
}

func TestTimersFireInTicksAndBeforeCommands(t *testing.T) {
	r := fsmtest.Start(t, newLeases(fsm.Capabilities{Ticks: true}))
	take := func(name, holder string, millis int) error {
		_, err := r.Propose(fmt.Sprintf(`{"Name":%q,"Holder":%q,"Millis":%d}`, name, holder, millis))
		return err
	}
	if err := errors.Join(take("a", "x", 300), take("b", "x", 100), take("c", "x", 900)); err != nil || take("a", "y", 1) == nil {
		t.Fatal("a lease is not exclusive", err)
	}
	r.Advance(300 * time.Millisecond)
	if ended, _ := r.Query(""); ended != "b a" {
		t.Errorf("ended: %q", ended)
	}
	r.Time = r.Time.Add(time.Second) // without a tick
	if err := take("c", "y", 1); err != nil {
		t.Error(err)
	}
}

func TestForgottenTicksAreNamed(t *testing.T) {
	checks := fsmtest.Checks()
	ticks := checks[slices.IndexFunc(checks, func(c fsmtest.Check) bool { return c.Name == "ticks" })]
	err := ticks.Run(t.Context(), fsmtest.InProcess(func() fsm.Machine { return newLeases(fsm.Capabilities{}) }), fsmtest.Options{})
	if errors.Is(err, fsmtest.ErrNotApplicable) || !strings.Contains(fmt.Sprint(err), "Capabilities.Ticks") {
		t.Error(err)
	}
}

func TestTimersKeepTheirOrderThroughGob(t *testing.T) {
	var state struct{ T fsm.Timers[int] }
	for i, key := range []string{"c", "late", "b", "gone", "a", "late"} {
		state.T.Set(key, 10, i)
	}
	state.T.Set("late", 11, 9)
	if !state.T.Cancel("gone") || state.T.Cancel("gone") {
		t.Error("Cancel does not tell whether the timer was set")
	}
	var b bytes.Buffer
	snapshot, err := fsm.SnapshotGob(state)
	if err == nil {
		_, _ = snapshot.WriteTo(&b)
		state, err = fsm.RestoreGob[struct{ T fsm.Timers[int] }](&b)
	}
	if got := fmt.Sprint(slices.Collect(state.T.Fire(10))); err != nil || got != "[{a 10 4} {b 10 2} {c 10 0}]" || state.T.Due() != 11 || state.T.Len() != 1 {
		t.Errorf("fired %s, due at %d, %v", got, state.T.Due(), err)
	}
}

func TestOnlyEarlierTimersAreProgress(t *testing.T) {
	var timers fsm.Timers[int]
	for _, key := range []string{"a", "b", "c"} {
		timers.Set(key, 5, 10)
	}
	timers.Set("far", 1000, 0)
	fired, progress := 0, 0
	ctx := fsm.WithProgress(t.Context(), func(n int) { progress += n })
	for timer := range timers.FireContext(ctx, 5) {
		if fired++; timer.Value > 0 {
			timers.Set(timer.Key, 5, timer.Value-1)
		}
	}
	if fired != 33 || progress != 3 {
		t.Errorf("%d timers have fired, and %d were progress", fired, progress)
	}
}
