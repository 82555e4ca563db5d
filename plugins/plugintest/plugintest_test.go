package plugintest_test

import (
	"errors"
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
