package script

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/fsm"
)

type lateRecorder struct {
	fsm.Base
	got []fsm.Late
}

func (m *lateRecorder) Apply(_ context.Context, b fsm.Batch, _ []fsm.Result) error {
	m.got = append(m.got, b.Late)
	return nil
}

func TestScriptsSayWhatLateTimersDo(t *testing.T) {
	written := Script{
		{Kind: Command, Entry: fsm.Entry{Index: 1, Time: FirstTime, Data: []byte("not punctual")}},
		{Kind: Command, Entry: fsm.Entry{Index: 2, Time: FirstTime, Data: []byte("x")}, Punctual: true},
		{Kind: Tick, Entry: fsm.Entry{Time: FirstTime}, Late: 5},
		{Kind: Tick, Entry: fsm.Entry{Time: FirstTime}, Punctual: true},
	}
	read, err := Parse(written.File(""))
	if err != nil || !reflect.DeepEqual(read, written) {
		t.Fatalf("%s is read as %v, %v", written.File(""), read, err)
	}
	m := &lateRecorder{}
	p := Player{Machine: m, Opened: fsm.Opened{Capabilities: fsm.Capabilities{Ticks: true, LateTimers: true}}}
	for _, step := range read {
		if _, err := p.Apply(t.Context(), step); err != nil {
			t.Fatal(err)
		}
	}
	if want := []fsm.Late{{Wait: true}, {}, {Wait: true, Fire: 5}, {}}; !slices.Equal(m.got, want) {
		t.Errorf("the machine has got %v", m.got)
	}
	if _, err := Parse([]byte(fileHead + "\ntick at 0s, late -1")); err == nil {
		t.Error("a negative count is read")
	}
}

func TestScriptsKeepTheSeed(t *testing.T) {
	seed := fsm.Seed{0: 1, 31: 2}
	want := Script{
		{Kind: Command, Entry: fsm.Entry{Index: 1, Time: FirstTime, Data: []byte("a")}, Seed: seed, Punctual: true},
		{Kind: Tick, Entry: fsm.Entry{Time: FirstTime}, Seed: seed},
		{Kind: Command, Entry: fsm.Entry{Index: 2, Time: FirstTime, Data: fmt.Appendf(nil, "a seed %x", seed[:])}},
	}
	if got, err := Parse(want.File("")); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
}
