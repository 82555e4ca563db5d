package typed_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/internal/machine/portion"
)

const (
	wait       = typed.Command[struct{}, int]("wait")
	serve      = typed.Command[int, struct{}]("serve")
	abandoned  = typed.Query[struct{}, int]("abandoned")
	errTooLate = typed.Refusal("too late")
)

// counter has timers, events and deferred results.
type counter struct {
	Queue     fsm.Calls
	Patience  fsm.Timers[uint64]
	Abandoned int
}

func (s *counter) wait(c *typed.Context, _ struct{}) (int, error) {
	if err := c.CheckQuota(s.size(), s.size()+1); err != nil {
		return 0, err
	}
	s.Patience.Set(c.NewID(), c.When().Add(time.Minute).UnixNano(), c.Index)
	return 0, s.Queue.Wait(c.Entry)
}

func (s *counter) serve(c *typed.Context, n int) (struct{}, error) {
	if call, ok := s.Queue.Next(); ok {
		c.Answer(call.Index, n)
	}
	return struct{}{}, nil
}

func (s *counter) expire(c *typed.Context, t fsm.Timer[uint64]) {
	if s.Queue.Remove(t.Value) {
		c.Refuse(t.Value, fmt.Errorf("call %d: %w", t.Value, errTooLate))
		c.Emit("late by", c.Time-t.At)
	}
}

func (s *counter) size() int64 { return int64(s.Patience.Len()) }

func newCounter() fsm.Machine {
	example := func(r *rand.Rand) []byte {
		return [][]byte{wait.MustEncode(struct{}{}), serve.MustEncode(r.IntN(9))}[r.IntN(2)]
	}
	return typed.New(typed.Config[counter]{
		Name: "counter", Commands: fsm.Draw(example), Size: (*counter).size,
		Next: func(s *counter, _ *rand.Rand) []byte { return serve.MustEncode(s.Queue.Len()) },
	},
		typed.OnCommand(wait, (*counter).wait), typed.OnCommand(serve, (*counter).serve), typed.OnTimer((*counter).expire),
		typed.OnQuery(abandoned, func(s *counter, _ *typed.Context, _ struct{}) (int, error) { return s.Abandoned, nil }),
		typed.OnNotice(func(s *counter, _ *typed.Context, _ fsm.Notice, withdrawn []fsm.Call) { s.Abandoned += len(withdrawn) }))
}

func TestContract(t *testing.T) {
	fsmtest.Run(t, fsmtest.InProcess(newCounter), fsmtest.Options{Queries: [][]byte{abandoned.MustEncode(struct{}{})}})
}

func TestTimersEventsAndCalls(t *testing.T) {
	r, command := fsmtest.Start(t, newCounter()), string(wait.MustEncode(struct{}{}))
	ann, bob := r.Caller("ann"), r.Caller("bob")
	ann.Send(command)
	served, late := bob.Send(command), bob.Send(command)
	ann.End()
	if _, err := serve.Call(t.Context(), r, 7); err != nil {
		t.Fatal(err)
	}
	r.Advance(time.Minute)
	if got, err := served.Answer(); got != "7" {
		t.Errorf("the served call: %s, %v", got, err)
	}
	if _, err := late.Answer(); !errors.Is(err, errTooLate) || fmt.Sprint(r.Events()) != "[{late by 0}]" {
		t.Errorf("the late call: %v", err)
	}
	if n, err := abandoned.Call(t.Context(), r, struct{}{}); n != 1 {
		t.Errorf("%d calls were withdrawn: %v", n, err)
	}
}

func TestTimersThatFireTogetherHaveTheirOwnIDs(t *testing.T) {
	type state struct{ Renewals fsm.Timers[int] }
	const subscribe = typed.Command[string, int]("subscribe")
	ids, numbers := map[string]int{}, map[uint64]int{}
	for range 2 { // replicas
		r := fsmtest.Start(t, machineOf(
			typed.OnCommand(subscribe, func(s *state, c *typed.Context, key string) (int, error) {
				s.Renewals.Set(key, c.When().Add(time.Minute).UnixNano(), 0)
				return 0, nil
			}),
			typed.OnTimer(func(_ *state, c *typed.Context, _ fsm.Timer[int]) {
				ids[c.ID()]++
				numbers[c.Rand().Uint64()]++
			})))
		for _, key := range []string{"ann", "bob", "cy"} {
			if _, err := subscribe.Call(t.Context(), r, key); err != nil {
				t.Fatal(err)
			}
		}
		r.Advance(time.Hour)
	}
	if len(ids) != 3 || len(numbers) != 3 {
		t.Errorf("three timers on two replicas got %v and %v", ids, numbers)
	}
}

func TestEachCallGivesANewValue(t *testing.T) {
	type state struct{ Timers fsm.Timers[int] }
	const set, get = typed.Command[string, int]("set"), typed.Query[int, int]("get")
	seen := map[any]int{}
	draw := func(c *typed.Context) {
		for range 2 {
			seen[c.NewID()]++
			seen[c.Random().Uint64()]++
		}
	}
	command := func(index uint64, key string) fsm.Batch {
		return fsm.Batch{Time: 9, Entries: []fsm.Entry{{Index: index, Time: 9, Data: set.MustEncode(key)}}}
	}
	for range 2 { // replicas
		m := machineOf(
			typed.OnCommand(set, func(s *state, c *typed.Context, key string) (int, error) {
				s.Timers.Set(key, c.Time, 0)
				draw(c)
				return 0, nil
			}),
			typed.OnQuery(get, func(_ *state, c *typed.Context, _ int) (int, error) { draw(c); return 0, nil }),
			typed.OnTimer(func(_ *state, c *typed.Context, _ fsm.Timer[int]) { draw(c) }),
			typed.OnNotice(func(_ *state, c *typed.Context, _ fsm.Notice, _ []fsm.Call) { draw(c) }))
		for _, b := range []fsm.Batch{command(1, "a"), command(2, "a"), {Time: 9}, command(3, "b"), {Time: 9}, {Time: 10, Notices: make([]fsm.Notice, 2)}} {
			if err := m.Apply(t.Context(), b, make([]fsm.Result, 1)); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := m.Query(t.Context(), fsm.Query{Index: 3, Time: 10, Data: get.MustEncode(0)}); err != nil {
			t.Fatal(err)
		}
	}
	if handlers := 3 + 3 + 2 + 1; len(seen) != 4*handlers {
		t.Errorf("%d handlers on two replicas got %v", handlers, seen)
	}
}

func TestClientsTimeCannotBreakSnapshots(t *testing.T) {
	type booking struct {
		Next *booking
		Days map[string][]time.Time
	}
	m := machineOf(typed.OnCommand(typed.Command[booking, int]("book"), func(s *booking, _ *typed.Context, b booking) (int, error) {
		*s = b
		return 0, nil
	}))
	r := fsmtest.Start(t, m)
	for offset, isValid := range map[string]bool{"Z": true, "-23:59": true, "+24:00": false, "-23:60": false} {
		args := json.RawMessage(`{"Days":{"a":["2030-01-01T00:00:00` + offset + `"]}}`)
		if err := r.CallCommand(t.Context(), "book", args, new(int)); (err == nil) != isValid {
			t.Errorf("%s: %v", offset, err)
		}
		if _, err := m.Snapshot(t.Context()); err != nil {
			t.Errorf("after %s: %v", offset, err)
		}
	}
}

func TestPanicNamesItsCommand(t *testing.T) {
	b := fsm.Batch{Entries: []fsm.Entry{{Index: 1, Data: refuseCommand.MustEncode(0)}, {Index: 2, Data: refuseCommand.MustEncode(-1)}}}
	err := portion.Call(t.Context(), newRefuser(), b, make([]fsm.Result, 2))
	if crash, ok := errors.AsType[*fsm.Crash](err); !ok || crash.Source != fsm.InCommand || crash.Command != 2 {
		t.Errorf("%#v", err)
	}
}

func TestRestore(t *testing.T) {
	type state struct {
		Kept, Added map[string]int
		Inner       struct{ Added map[string]int }
		Optional    map[string]int `json:",omitzero"`
		Renamed     int
	}
	m := typed.New(typed.Config[state]{Name: "m", Version: "2", Migrate: func(s *state, _ string, snapshot []byte) error {
		return json.Unmarshal(snapshot, &struct{ Old *int }{&s.Renamed})
	}})
	for _, c := range [][3]string{
		{"1", `{"Kept":{"a":1},"Old":7}`, `{"Kept":{"a":1},"Added":{},"Inner":{"Added":{}},"Renamed":7}`},
		{"2", `{"Kept":{"b":1},"Added":null,"Old":7}`, `{"Kept":{"b":1},"Added":null,"Inner":{"Added":{}},"Renamed":0}`},
		{"1", `{"Old":"x"}`, `migrate from version "1"`},
		{"1", `{"Kept":1}`, `the snapshot of version "1" does not fit`},
	} {
		var got strings.Builder
		if err := m.Restore(t.Context(), fsm.SnapshotInfo{Version: c[0]}, strings.NewReader(c[1])); err != nil {
			got.WriteString(err.Error())
		} else if snapshot, err := m.Snapshot(t.Context()); err == nil {
			_, _ = snapshot.WriteTo(&got)
		}
		if !strings.HasPrefix(got.String(), c[2]) {
			t.Errorf("%s became %s", c[1], &got)
		}
	}
}

// BenchmarkApply executes the same commands with this package, and with fsm.Typed and each of its decoders.
func BenchmarkApply(b *testing.B) {
	type command struct {
		Buy *Order `json:"buy"`
	}
	resell := func(s *Seats, _ *typed.Context, o Order) (Order, error) {
		s.Sold[o.Seat] = o.Buyer
		return o, nil
	}
	lower := func(decode func([]byte) (command, error)) fsm.Machine {
		s := &Seats{Sold: map[int]string{}}
		return &struct {
			fsm.Base
			fsm.Typed[command, Order]
		}{Typed: fsm.Typed[command, Order]{
			Decode: decode, Locker: new(sync.RWMutex),
			Handle: func(_ fsm.Entry, c command) (Order, error) { return resell(s, nil, *c.Buy) },
		}}
	}
	var batch fsm.Batch
	for i := range 32 {
		batch.Entries = append(batch.Entries, fsm.Entry{Index: uint64(i + 1), Data: Buy.MustEncode(Order{i, "ann"})})
	}
	for name, m := range fsm.Sorted(map[string]fsm.Machine{
		"typed":     typed.New(typed.Config[Seats]{Name: "seats"}, typed.OnCommand(typed.Command[Order, Order]("buy"), resell)),
		"fsm.Typed": lower(nil), "fsm.Typed+StrictJSON": lower(fsm.StrictJSON[command]),
	}) {
		b.Run(name, func(b *testing.B) {
			results := make([]fsm.Result, len(batch.Entries))
			for b.Loop() {
				if err := m.Apply(b.Context(), batch, results); err != nil || results[0].Err != "" {
					b.Fatal(err, results[0].Err)
				}
			}
			b.ReportMetric(float64(b.N*len(results))/b.Elapsed().Seconds(), "commands/s")
		})
	}
}
