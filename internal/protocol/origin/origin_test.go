package origin

import (
	"strings"
	"testing"
)

func TestTraceID(t *testing.T) {
	id := strings.Repeat("0f", 16)
	valid := "00-" + id + "-00000000000000a9-01"
	if got := TraceID(valid); got != id {
		t.Errorf("got %q, want %q", got, id)
	}
	for i := range len(valid) {
		for _, malformed := range []string{valid[:i], valid[:i] + "\xff" + valid[i+1:], valid + valid[i:]} {
			if got := TraceID(malformed); got != "" {
				t.Errorf("%q has the id %q", malformed, got)
			}
		}
	}
}
