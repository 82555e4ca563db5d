package reuse

import (
	"errors"
	"runtime"
	"testing"
)

type store struct{ items map[string]int }

var global store

func TestSameStateIsRecognized(t *testing.T) {
	type wrapper struct {
		inner any
		tags  []string
	}
	one, items, shared := new(store), map[string]int{}, new(store)
	for name, c := range map[string]struct {
		make   func() any
		isSame bool
	}{
		"a pointer":                  {func() any { return one }, true},
		"a global variable":          {func() any { return &global }, true},
		"a map":                      {func() any { return items }, true},
		"a value with no comparison": {func() any { return wrapper{store{items}, nil} }, true},
		"new pointers":               {func() any { return new(store) }, false},
		"new maps and a shared part": {func() any { return [2]any{shared, map[int]int{}} }, false},
		"empty values":               {func() any { return new(struct{}) }, false},
		"closures":                   {func() any { return func() {} }, false},
	} {
		state := c.make()
		first, err := Take(t.Context(), state)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if _, err := Take(t.Context(), c.make()); errors.Is(err, ErrInUse) != c.isSame {
			t.Errorf("%s: %v", name, err)
		}
		first.Release()
		runtime.KeepAlive(state)
	}
}

func TestUsedStateGetsNoCommandTwice(t *testing.T) {
	state := new(store)
	take := func(p Purpose, want error) *Claim {
		t.Helper()
		c, err := Take(For(t.Context(), p), state)
		if !errors.Is(err, want) {
			t.Fatalf("for purpose %d: got %v, want %v", p, err, want)
		}
		return c
	}
	take(Spare, nil).Release()
	c := take(Replays, nil)
	if err := errors.Join(c.Apply(), c.Apply()); err != nil {
		t.Fatal(err)
	}
	take(Restores, ErrInUse)
	c.Release()
	take(Spare, ErrInUse)
	take(Replays, ErrStale)
	c = take(Restores, nil)
	if err := c.Apply(); !errors.Is(err, ErrStale) {
		t.Errorf("before the restore: %v", err)
	}
	if c.Restore(); c.Apply() != nil {
		t.Error("a restored state gets no commands")
	}
}

func TestStateInPackageVariablesGetsNoSpare(t *testing.T) {
	type empty struct{}
	for _, state := range []any{empty{}, new(empty)} {
		for range 2 { // it may also have no state at all, and run on several nodes of a process
			if _, err := Take(For(t.Context(), Replays), state); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := Take(t.Context(), state); !errors.Is(err, ErrInUse) {
			t.Errorf("a spare of %T: %v", state, err)
		}
	}
}

func TestStatesAreNotKeptInMemory(t *testing.T) {
	for range 20 {
		if _, err := Take(t.Context(), new(store)); err != nil {
			t.Fatal(err)
		}
		runtime.GC()
	}
	if len(records) > 10 {
		t.Errorf("%d records", len(records))
	}
}
