package plugintest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/plugins/plugintest"
)

// drawer is a machine with the given examples.
type drawer struct {
	fsm.Base
	commands fsm.Examples
}

func (d drawer) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Commands: d.commands}, nil
}
func (drawer) Apply(context.Context, fsm.Batch, []fsm.Result) error { return nil }

func opened(t *testing.T, m fsm.Machine) fsm.Opened {
	t.Helper()
	o, err := plugintest.New(t, m).Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestExamplesOverTheProtocol(t *testing.T) {
	here, err := kv.New().Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	there := opened(t, kv.New())
	for _, pair := range [][2]fsm.Examples{{here.Commands, there.Commands}, {here.Queries, there.Queries}} {
		want, err := pair[0](t.Context(), 7, 1000)
		if err != nil {
			t.Fatal(err)
		}
		got, err := pair[1](t.Context(), 7, 1000)
		if err != nil || !slices.EqualFunc(want, got, bytes.Equal) {
			t.Errorf("%d arrive, %v", len(got), err)
		}
	}
}

func TestExamplesOfAnySize(t *testing.T) {
	large := func(_ context.Context, _ uint64, n int) ([][]byte, error) {
		return slices.Repeat([][]byte{make([]byte, 700<<10)}, n), nil
	}
	if all, err := opened(t, drawer{commands: large}).Commands(t.Context(), 1, 5); err != nil || len(all) != 5 || len(all[4]) != 700<<10 {
		t.Errorf("%d arrive, %v", len(all), err)
	}
	short := func(context.Context, uint64, int) ([][]byte, error) { return make([][]byte, 2), nil }
	if _, err := opened(t, drawer{commands: short}).Commands(t.Context(), 1, 5); err == nil {
		t.Error("2 examples were accepted instead of 5")
	}
	wrong := func(context.Context, uint64, int) ([][]byte, error) { return nil, errors.New("no idea") }
	if _, err := opened(t, drawer{commands: wrong}).Commands(t.Context(), 1, 5); err == nil || err.Error() != "examples: no idea" {
		t.Errorf("the machine's error is %v", err)
	}
	if o := opened(t, drawer{}); o.Commands != nil || o.Queries != nil {
		t.Error("a machine without examples offers some")
	}
}

// objector has an invariant that fails with the step that it gets.
type objector struct{ drawer }

func (m *objector) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Next: m.commands, Invariant: func(_ context.Context, s fsm.Step) error { return fmt.Errorf("%v", s) }}, nil
}

func TestInvariantAndNextPassTheProtocol(t *testing.T) {
	o, err := plugintest.New(t, &objector{drawer{commands: fsm.Draw(func(*rand.Rand) []byte { return []byte("next") })}}).Open(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	step := fsm.Step{
		Entry:   fsm.Entry{Index: 1, Time: 2, Data: []byte("a"), Quota: 3, Caller: fsm.Caller{ID: 4, Name: "b"}},
		Notices: []fsm.Notice{{Kind: 200, Caller: 5, Call: 6}},
		Result:  fsm.Result{Value: []byte("c"), Err: "d", Due: 7, Out: []fsm.Output{{Call: 8, Topic: "e", Data: []byte("f"), Err: "g"}}},
	}
	if err := o.Invariant(t.Context(), step); fmt.Sprint(err) != fmt.Sprint(step) {
		t.Errorf("the machine got %v", err)
	}
	if next, err := o.Next(t.Context(), 1, 1); err != nil || string(next[0]) != "next" || o.Commands != nil {
		t.Errorf("%q, %v", next, err)
	}
}
