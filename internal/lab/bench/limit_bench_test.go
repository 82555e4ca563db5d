package bench_test

import (
	"testing"

	"github.com/diarchy/diarchy/internal/lab/bench"
	"github.com/diarchy/diarchy/internal/lab/bench/limit"
)

// BenchmarkLimit runs only the limit program, which shows what this computer can achieve.
func BenchmarkLimit(b *testing.B) {
	for _, wait := range []limit.Wait{limit.Once, limit.Eager} {
		disk, memory := bench.Limit("disk", 3, wait), bench.Limit("memory", 3, wait)
		bench.Table{Title: "Limit", Reference: disk, Rows: []bench.Named{memory}, Clients: bench.Clients}.Run(b)
	}
}

// BenchmarkWork shows what the work of a replicated state machine costs. Each row does the work
// of the rows before it, and more.
func BenchmarkWork(b *testing.B) {
	for _, durability := range []string{"disk", "memory"} {
		b.Run(durability, func(b *testing.B) {
			t := bench.Table{Title: "Work of the replicas", Reference: bench.Limit(durability, 3, limit.Once), Clients: bench.Clients, OwnProcess: true}
			for work := limit.Machines; work <= limit.Kept; work++ {
				t.Rows = append(t.Rows, bench.WorkingLimit(durability, work))
			}
			t.Run(b)
		})
	}
}
