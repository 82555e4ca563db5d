package bench

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/lab/bench/limit"
	"github.com/diarchy/diarchy/internal/lab/cputime"
)

// Writes measures an engine and the limit program (see Limit): how much the disk writes for each
// command, the CPU time of each command, and the rate. It counts the writes of the whole disk, because
// only this count includes the file system's journal. So no other program should write meanwhile.
func Writes(b *testing.B, e Engine, clients ...int) {
	targets := []Named{Limit(e.Durability, replicas, limit.Once).started(b), e.named(e.start(b, EnginesConfig{}), "")}
	rounds, length := roundsOf(b)
	for range b.N {
		for _, n := range clients {
			costs := make([][4][]float64, len(targets))
			for i := range rounds + 1 {
				for k, t := range targets {
					rest(b, t)
					was := usedBy(b)
					r := drive(b, t.Target, n, Commands(CommandBytes), after(length))
					if i == 0 {
						continue // the first round is a warm-up
					}
					is := usedBy(b)
					for m, v := range []float64{(is.bytes - was.bytes) / 1e3, is.writes - was.writes, float64((is.cpu - was.cpu).Microseconds())} {
						costs[k][m] = append(costs[k][m], v/float64(r.ops))
					}
					costs[k][3] = append(costs[k][3], r.rate)
				}
			}
			for k, t := range targets {
				c := costs[k]
				printResult("%s, %d clients: for each command the disk writes %s kB in %s requests, and %s µs of CPU time pass; %s commands a second",
					t.Name, n, rangeOf(c[0]), rangeOf(c[1]), rangeOf(c[2]), rangeOf(c[3]))
			}
		}
	}
}

func rangeOf(values []float64) string {
	s := spreadOf(values)
	return fmt.Sprintf("%.2f (%.2f to %.2f)", s.median, s.low, s.high)
}

// used holds how much the disk has written, and how much CPU time this process has used.
type used struct {
	bytes, writes float64
	cpu           time.Duration
}

func usedBy(b *testing.B) (u used) {
	b.Helper()
	var err error
	if u.bytes, u.writes, err = diskWrites(os.TempDir()); err != nil {
		b.Skip("the writes of the disk are unknown: ", err)
	}
	if u.cpu, err = cputime.Used(); err != nil {
		b.Skip(err)
	}
	return u
}
