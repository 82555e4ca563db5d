package bench

import (
	"os"
	"strconv"
	"testing"
	"time"
)

// Target is what a benchmark measures. Apply executes one command and returns when its
// result is known. Apply must be safe for concurrent use, and may keep the slice "data".
type Target interface{ Apply(data []byte) error }

// A Rester is a Target that cleans up between two turns, for example by truncating logs.
type Rester interface{ Rest() error }

// Named is a target with its name in a table.
type Named struct {
	Name string
	Target
	// Start starts the target if Target is nil. The target stops when the benchmark ends.
	Start func(*testing.B) Target
}

// started returns n with its target started.
func (n Named) started(b *testing.B) Named {
	if n.Target == nil {
		n.Target = n.Start(b)
	}
	return n
}

// roundsOf returns the number of rounds and their length. The environment variables
// BENCH_ROUNDS (default 5) and BENCH_ROUND (default 1s) set them.
func roundsOf(b *testing.B) (rounds int, length time.Duration) {
	return envInt(b, "BENCH_ROUNDS", 5), envDuration(b, "BENCH_ROUND", time.Second)
}

func envInt(b *testing.B, name string, otherwise int) int {
	if s := os.Getenv(name); s != "" {
		n, err := strconv.Atoi(s)
		if err != nil || n < 1 {
			b.Fatalf("%s=%q: expected a number", name, s)
		}
		return n
	}
	return otherwise
}

func envDuration(b *testing.B, name string, otherwise time.Duration) time.Duration {
	if s := os.Getenv(name); s != "" {
		d, err := time.ParseDuration(s)
		if err != nil || d <= 0 {
			b.Fatalf("%s=%q: expected a duration", name, s)
		}
		return d
	}
	return otherwise
}
