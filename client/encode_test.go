package client

import (
	"slices"
	"testing"
	"time"
)

func TestEachRunHasItsOwnTimeout(t *testing.T) {
	in := func(d time.Duration) request { return request{deadline: time.Now().Add(d)} }
	m := encode([]request{in(50 * time.Minute), in(50*time.Minute - time.Second), in(10 * time.Minute)})
	var tens []uint32 // of minutes
	for _, run := range m.Runs {
		tens = append(tens, (run.TimeoutMs+300_000)/600_000)
	}
	if !slices.Equal(tens, []uint32{5, 1}) || m.TimeoutMs != m.Runs[0].TimeoutMs {
		t.Error(m)
	}
}
