package plugintest_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/plugintest"
)

var errBadPage = fmt.Errorf("page 7: %w", fsm.ErrDamaged)

// rotten meets damage wherever it reads.
type rotten struct {
	fsm.Base
	check fsm.CheckFile
}

func (rotten) Apply(context.Context, fsm.Batch, []fsm.Result) error { return nil }
func (rotten) Query(context.Context, fsm.Query) ([]byte, error)     { return nil, errBadPage }
func (r rotten) Snapshot(context.Context) (fsm.Snapshot, error)     { return text{r}, nil }
func (rotten) WriteTo(io.Writer) (int64, error)                     { return 0, errBadPage }

func (r rotten) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{
		Capabilities: fsm.Capabilities{SQL: true, CanonicalSnapshots: true}, CheckFile: r.check,
		Select: func(context.Context, fsm.Statement) (fsm.Selection, error) { return fsm.Selection{}, errBadPage },
	}, nil
}

func TestDamageCrossesTheProtocol(t *testing.T) {
	m := plugintest.New(t, rotten{})
	o, err := m.Open(t.Context())
	if err != nil || !o.Capabilities.CanonicalSnapshots || o.CheckFile != nil {
		t.Fatalf("Open: %+v, %v", o, err)
	}
	s, err := m.Snapshot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer s.Release()
	_, written := s.WriteTo(io.Discard)
	_, queried := m.Query(t.Context(), fsm.Query{})
	_, selected := o.Select(t.Context(), fsm.Statement{})
	for call, err := range map[string]error{"WriteTo": written, "Query": queried, "Select": selected} {
		if !errors.Is(err, fsm.ErrDamaged) || errors.Is(err, fsm.ErrLost) || err.Error() != errBadPage.Error() {
			t.Errorf("%s: %v", call, err)
		}
	}
}

func TestACanceledCheckOfTheFileLosesNoMachine(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	m := plugintest.New(t, rotten{check: func(given context.Context) ([]string, error) {
		if ctx.Err() != nil {
			return slices.Repeat([]string{"row\n\xff"}, 2*fsm.FindingsMax), nil
		}
		cancel()
		<-given.Done()
		return nil, given.Err()
	}})
	o, err := m.Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := o.CheckFile(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled check: %v", err)
	}
	got, err := o.CheckFile(t.Context())
	if want := slices.Repeat([]string{"row \uFFFD"}, fsm.FindingsMax); err != nil || !slices.Equal(got, want) {
		t.Errorf("the next check: %q, %v", got, err)
	}
}
