package plugintest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"go.uber.org/goleak"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/plugins/plugintest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestBuiltInMachine(t *testing.T) {
	factory := plugintest.Factory(t, fsmtest.InProcess(func() fsm.Machine { return kv.New() }))
	fsmtest.Run(t, factory, fsmtest.Options{
		Corpus:  [][]byte{kv.Put("a", []byte("1"), 0), kv.Add("n", 3), kv.Append("a", []byte("2")), kv.Delete("b")},
		Queries: [][]byte{kv.GetQuery("a"), kv.GetQuery("n"), kv.ListQuery(kv.List{})},
	})
}

func TestClosedMachineIsLost(t *testing.T) {
	m := plugintest.New(t, kv.New())
	if _, err := m.Open(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := m.Query(t.Context(), fsm.Query{Data: kv.GetQuery("a")}); !errors.Is(err, fsm.ErrLost) {
		t.Fatalf("a query after Close: %v, want ErrLost", err)
	}
}

func TestGroupLimitsOverTheProtocol(t *testing.T) {
	m := plugintest.New(t, kv.New())
	m.(fsm.Limited).SetLimits(3<<20, 2<<20)
	if _, err := m.Open(t.Context()); err != nil {
		t.Fatal(err)
	}
	results := make([]fsm.Result, 1)
	batch := fsm.Batch{Entries: []fsm.Entry{{Index: 1, Data: kv.Put("k", make([]byte, 3<<19), 0)}}}
	if err := m.Apply(t.Context(), batch, results); err != nil || results[0].Err != "" {
		t.Errorf("a value of 1.5 MiB: %q, %v", results[0].Err, err)
	}
}

func TestFreesRoomOverTheProtocol(t *testing.T) {
	for marks, machine := range map[bool]fsm.Machine{true: kv.New(), false: struct{ fsm.Machine }{kv.New()}} {
		m := plugintest.New(t, machine)
		if _, err := m.Open(t.Context()); err != nil {
			t.Fatal(err)
		}
		asks := m.(fsm.RoomFreer)
		if del, put := asks.FreesRoom(t.Context(), kv.Delete("k")), asks.FreesRoom(t.Context(), kv.Put("k", nil, 0)); del != marks || put {
			t.Errorf("the machine marks commands: %v; a delete frees room: %v, a put: %v", marks, del, put)
		}
	}
}

// teller tells in events what it learns about callers.
type teller struct{ fsm.Base }

func (teller) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Capabilities: fsm.Capabilities{Events: true, Callers: true}}, nil
}

func (teller) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i, e := range b.Entries {
		results[i].Out = []fsm.Output{fsm.Event(fmt.Sprint(e.Caller), nil)}
	}
	for _, n := range b.Notices {
		results[0].Out = append(results[0].Out, fsm.Event(fmt.Sprint(n), nil))
	}
	return nil
}

func TestCallersAndOutputsOverTheProtocol(t *testing.T) {
	m := plugintest.New(t, teller{})
	if o, err := m.Open(t.Context()); err != nil || o.Capabilities != (fsm.Capabilities{Events: true, Callers: true}) {
		t.Fatal(o, err)
	}
	for want, b := range map[string]fsm.Batch{
		"{7 \xff}": {Entries: []fsm.Entry{{Caller: fsm.Caller{ID: 7, Name: "\xff"}}}},
		"{2 7 9}":  {Notices: slices.Repeat([]fsm.Notice{{Kind: fsm.CallGivenUp, Caller: 7, Call: 9}}, 100_000)},
	} {
		results := make([]fsm.Result, 1)
		err := m.Apply(t.Context(), b, results)
		if out := results[0].Out; err != nil || len(out) != len(b.Entries)+len(b.Notices) || out[len(out)-1].Topic != want {
			t.Errorf("%q: %d outputs, %v", want, len(out), err)
		}
	}
}
