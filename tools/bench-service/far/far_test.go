//go:build linux

package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	_ "github.com/diarchy/diarchy/internal/testkit/onethread" // for the bubbles
	"github.com/diarchy/diarchy/tools/bench-service/internal/store"
)

func TestLoadsAreParsed(t *testing.T) {
	for text, want := range map[string]load{"put*64": {clients: 64}, "put@300": {rate: 300}, "get@25%": {read: true, percent: 25}} {
		if got, err := parseLoad(text); got != want || err != nil {
			t.Errorf("%s: %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{"", "put", "put@0", "put*5%", "get@100%", "cas@1", "put@-1"} {
		if _, err := parseLoad(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}

func TestLimitedLinkSpacesPacketsAndBoundsItsQueue(t *testing.T) {
	l, now := link{delay: 5 * time.Millisecond, rate: 1e6}, time.Now()
	for i := range 21 {
		due, ok := l.accept(now, 1000)
		if want := time.Duration(6+i) * time.Millisecond; !ok || due.Sub(now) != want {
			t.Fatalf("packet %d: accepted %t, due after %s, not %s", i, ok, due.Sub(now), want)
		}
	}
	if _, ok := l.accept(now, 1000); ok {
		t.Error("a full queue has accepted a packet")
	}
}

func TestLinkLosesAndJitters(t *testing.T) {
	l, now := link{delay: 10 * time.Millisecond, jitter: 2 * time.Millisecond, loss: 0.01}, time.Now()
	lost, least, most := 0, time.Hour, time.Duration(0)
	for range 100_000 {
		if due, ok := l.accept(now, 1); ok {
			least, most = min(least, due.Sub(now)), max(most, due.Sub(now))
		} else {
			lost++
		}
	}
	if lost < 700 || lost > 1300 || least.Round(time.Millisecond/10) != 8*time.Millisecond || most.Round(time.Millisecond/10) != 12*time.Millisecond {
		t.Errorf("%d lost, delays from %s to %s", lost, least, most)
	}
}

func TestPortDropsLongPackets(t *testing.T) {
	l := link{sizeMax: 1450}
	for size, want := range map[int]bool{1450: true, 1451: false} {
		if _, ok := l.accept(time.Now(), size); ok != want {
			t.Errorf("a packet of %d bytes: accepted %t", size, ok)
		}
	}
}

func TestFirewallAdmitsOnlyNewConnections(t *testing.T) {
	const tcp, udp, syn, ack = 6, 17, 0x02, 0x10
	f := firewall{}
	for i, c := range []struct {
		protocol, port, flags byte
		want                  bool
	}{{tcp, 1, ack, false}, {udp, 1, 0, true}, {tcp, 2, syn, true}, {tcp, 2, ack, true}, {tcp, 1, ack, false}} {
		packet := make([]byte, 40)
		packet[0], packet[9], packet[21], packet[33] = 0x45, c.protocol, c.port, c.flags
		if got := f.admits(packet); got != c.want {
			t.Errorf("packet %d: admitted %t", i, got)
		}
	}
}

func TestWritesAreSteadyOnlyAfterTenInARow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		writes := 0
		failAt := func(fails func() bool) store.Store {
			return store.Store{Put: func(context.Context, string, []byte) error {
				if writes++; fails() {
					return errOverloaded
				}
				return nil
			}}
		}
		if got := untilSteady(t.Context(), failAt(func() bool { return writes == 10 }), time.Now()); got != 10*writePause {
			t.Errorf("after a failure of the tenth write: %s", got)
		}
		if got := untilSteady(t.Context(), failAt(func() bool { return writes%10 == 0 }), time.Now()); got != outageMax {
			t.Errorf("if each tenth write fails: %s", got)
		}
	})
}

func TestTableCountsGoals(t *testing.T) {
	var out strings.Builder
	tb := table{out: &out}
	for _, holds := range []bool{true, false} {
		tb.add("a", "1")
		tb.judge("b", "2", holds)
		tb.endRow()
	}
	if want := "| a | b |\n|---|---|\n| 1 | 2 holds |\n| 1 | 2 **misses** |\n"; out.String() != want || tb.held != 1 || tb.goals != 2 {
		t.Errorf("%d of %d hold in\n%s", tb.held, tb.goals, &out)
	}
}
