package bench

import (
	"io"
	"os"
	"strconv"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// payload is a snapshot of incompressible bytes.
type payload struct {
	size int64   // length in bytes
	rate float64 // maximum number of bytes written per second; 0 means no limit
}

// snapshotRate returns the payload's rate. It comes from BENCH_SNAPSHOT_RATE, in MiB per
// second, or else is the framework's limit. Replicas in other processes inherit this
// environment variable.
func snapshotRate() float64 {
	rate, err := strconv.ParseFloat(os.Getenv("BENCH_SNAPSHOT_RATE"), 64)
	if err != nil {
		return engine.SnapshotBytesPerSec
	}
	return rate * mib
}

// WriteTo implements io.WriterTo.
func (p payload) WriteTo(w io.Writer) (n int64, err error) {
	chunk := make([]byte, 256<<10)
	for i, x := 0, uint64(1); i < len(chunk); i++ {
		x = x*6364136223846793005 + 1442695040888963407
		chunk[i] = byte(x >> 56)
	}
	begin := time.Now()
	for n < p.size && err == nil {
		var m int
		m, err = w.Write(chunk[:min(int64(len(chunk)), p.size-n)])
		n += int64(m)
		if p.rate > 0 {
			time.Sleep(time.Until(begin.Add(time.Duration(float64(n) / p.rate * float64(time.Second)))))
		}
	}
	return n, err
}
