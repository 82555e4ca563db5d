package fsm_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

// These values must never change: a later build must replay old commands with the same
// results.
func TestEntryValuesAreStable(t *testing.T) {
	e := fsm.Entry{Index: 0x2a, Time: time.Date(2026, 3, 1, 12, 0, 0, 500_000, time.UTC).UnixNano()}
	if got := e.When().String(); got != "2026-03-01 12:00:00.0005 +0000 UTC" {
		t.Error(got)
	}
	if got := e.ID(); got != "019ca945-0a00-7800-8000-00000000002a" {
		t.Error(got)
	}
	if got := fmt.Sprint(e.Rand().IntN(1000), e.Rand().IntN(1000)); got != "265 265" {
		t.Error(got)
	}
}

func TestEntryValuesDifferBetweenCommands(t *testing.T) {
	ids, draws := []string{}, map[uint64]bool{}
	for i := range 1000 {
		e := fsm.Entry{Index: uint64(i + 1), Time: 1_700_000_000_000_000_000 + int64(i/4)*100_000}
		ids = append(ids, e.ID())
		draws[e.Rand().Uint64()] = true
	}
	if !slices.IsSorted(ids) || len(slices.Compact(ids)) != 1000 {
		t.Error("IDs repeat, or are not in the order of the commands")
	}
	if len(draws) != 1000 {
		t.Errorf("1000 commands drew only %d different random numbers", len(draws))
	}
}

func TestSorted(t *testing.T) {
	m := map[int]string{}
	for i := range 100 {
		m[i*7%100] = fmt.Sprint(i)
	}
	var keys []int
	for k, v := range fsm.Sorted(m) {
		if keys = append(keys, k); m[k] != v {
			t.Errorf("%d: %s", k, v)
		}
	}
	if !slices.Equal(keys, slices.Sorted(maps.Keys(m))) {
		t.Error(keys)
	}
	for range fsm.Sorted(m) {
		break
	}
}

// These values must never change either.
func TestGeneratorIsStable(t *testing.T) {
	g := fsm.NewGenerator(fsm.Entry{Index: 42, Time: 1_700_000_000e9})
	first := g.NewID()
	g.EnterTimer("é", 7)
	if got := first + " " + g.NewID(); got != "018bcfe5-6800-7000-9d05-bd387a129222 018bcfe5-6800-7000-acee-69c46fe69445" {
		t.Error(got)
	}
	if got := fmt.Sprint(g.Random().IntN(1000), g.Random().IntN(1000)); got != "848 204" {
		t.Error(got)
	}
}

// So must these.
func TestSeededGeneratorIsStable(t *testing.T) {
	var seed fsm.Seed
	for i := range seed {
		seed[i] = byte(i + 1)
	}
	g := seed.Generator(fsm.Entry{Index: 42, Time: 1_700_000_000e9})
	if got := g.NewID(); got != "018bcfe5-6800-7000-b705-14f2090c606c" {
		t.Error(got)
	}
	var words [65]uint64 // the last is of the second block
	for i := range words {
		words[i] = g.Random().Uint64()
	}
	if words[0] != 1042647609527465036 || words[64] != 11655432713626918251 {
		t.Error(words)
	}
}
