package notify

import (
	"slices"
	"testing"
	"time"
)

func TestBackoff(t *testing.T) {
	b := Backoff{Min: 3, Max: 10}
	for range 2 {
		if got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next()}; !slices.Equal(got, []time.Duration{3, 6, 10, 10}) {
			t.Errorf("the pauses are %v", got)
		}
		b.Reset()
	}
}
