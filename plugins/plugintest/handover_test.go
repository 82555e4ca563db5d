package plugintest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/plugins/plugintest"
)

// notANumber has a state that it can only hand over. Its Restore fails with the fields that it should drop.
type notANumber struct{ *kv.Machine }

func (notANumber) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	if _, ok := fsm.HandoverOf(ctx); ok {
		return fsm.SnapshotJSON("NaN")
	}
	return fsm.SnapshotJSON(math.NaN())
}

func (notANumber) Restore(ctx context.Context, _ fsm.SnapshotInfo, _ io.Reader) error {
	h, _ := fsm.HandoverOf(ctx)
	return fmt.Errorf("%v", h.DropFields)
}

func TestHandoverReachesThePlugin(t *testing.T) {
	m, err := plugintest.Factory(t, func(context.Context) (fsm.Machine, error) { return notANumber{kv.New()}, nil })(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	if _, err := m.Open(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := m.Snapshot(t.Context()); !errors.Is(err, fsm.ErrUnsavable) || errors.Is(err, fsm.ErrLost) {
		t.Errorf("a snapshot with NaN: %v", err)
	}
	ctx := fsm.WithHandover(t.Context(), fsm.Handover{DropFields: []string{"a", "b"}})
	s, err := m.Snapshot(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Release()
	var state bytes.Buffer
	if _, err := s.WriteTo(&state); err != nil || state.String() != `"NaN"` {
		t.Errorf("it hands over %s, %v", &state, err)
	}
	if err := m.Restore(ctx, fsm.SnapshotInfo{}, &state); fmt.Sprint(err) != "[a b]" {
		t.Errorf("the fields to drop: %v", err)
	}
}
