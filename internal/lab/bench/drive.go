package bench

import (
	"encoding/binary"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// CommandBytes is the default size of a command.
const CommandBytes = 256

// keys is the number of keys that commands use.
const keys = 10_000

// Commands returns a function that makes commands of the given size. A command starts with
// its key. Each command has new memory, because engines keep their input.
func Commands(size int) func(client, i int) []byte {
	return func(client, i int) []byte {
		data := make([]byte, size)
		binary.LittleEndian.PutUint64(data, uint64(client*31+i)%keys)
		return data
	}
}

// round has the clients' measurements of one round.
type round struct {
	ops      int
	rate     float64
	p50, p99 time.Duration
}

// drive runs the clients. Before each command, a client calls the function "stop" with the time
// since the start, and ends if the result is true. The loop does as little as possible, because
// it runs in the process that is measured. Package compare has another loop, for clients that
// use the network.
func drive(b *testing.B, t Target, clients int, command func(client, i int) []byte, stop func(time.Duration) bool) round {
	b.Helper()
	r, err := tryDrive(t, clients, command, stop)
	if err != nil {
		b.Fatal(err)
	}
	return r
}

func tryDrive(t Target, clients int, command func(client, i int) []byte, stop func(time.Duration) bool) (round, error) {
	runtime.GC() // do not measure the garbage of the previous round
	var (
		wg    sync.WaitGroup
		all   = newLatencies()
		fails = make([]error, clients)
	)
	begin := time.Now()
	for c := range clients {
		wg.Go(func() { fails[c] = driveOne(t, c, all, begin, command, stop) })
	}
	wg.Wait()
	return all.round(time.Since(begin)), errors.Join(fails...)
}

// PerClient is a Target that gives each client a Target of its own. Clients then share less data, and
// wait less for each other. The client calls "leave" when it ends.
type PerClient interface {
	Client() (own Target, leave func())
}

func driveOne(t Target, c int, all *latencies, begin time.Time, command func(client, i int) []byte, stop func(time.Duration) bool) error {
	if p, ok := t.(PerClient); ok {
		own, leave := p.Client()
		defer leave()
		t = own
	}
	now := time.Since(begin)
	for i := 0; !stop(now); i++ {
		if err := t.Apply(command(c, i)); err != nil {
			return err
		}
		then := time.Since(begin)
		all.add(c, then-now)
		now = then
	}
	return nil
}

// A Filler is a Target with a log on disk. FillLog makes the log as large as under a long load, and then
// truncates it. From then on, the log reuses its files. Writing to a new file takes longer, and
// BenchmarkScenarioGrowing measures that.
type Filler interface{ FillLog() error }

// fillLog implements FillLog.
func fillLog(t interface {
	Target
	Rester
}) error {
	large := func(client, _ int) []byte {
		return binary.LittleEndian.AppendUint64(make([]byte, 0, 16<<10), uint64(client))[:16<<10]
	}
	for range 3 {
		if _, err := tryDrive(t, 64, large, commands(8<<10)); err != nil {
			return err
		}
		if err := t.Rest(); err != nil {
			return err
		}
	}
	return nil
}

// latencies has the clients' latencies in nanoseconds. The clients share a few histograms.
// With one histogram for each client, the histograms would fill the heap, which some
// scenarios measure. With a single histogram, the clients would wait for its lock.
type latencies [16]struct {
	mu sync.Mutex
	h  *hdrhistogram.Histogram
}

// latencyMax is the highest latency that a histogram can record. Higher latencies are
// recorded as latencyMax.
const latencyMax = waitMax

func newLatencies() *latencies {
	l := new(latencies)
	for i := range l {
		l[i].h = hdrhistogram.New(1, int64(latencyMax), 2)
	}
	return l
}

func (l *latencies) add(client int, d time.Duration) {
	shard := &l[client%len(l)]
	shard.mu.Lock()
	defer shard.mu.Unlock()
	_ = shard.h.RecordValue(int64(min(d, latencyMax))) // cannot fail: the value is in range
}

// round returns the measurements of a round. The clients must have stopped.
func (l *latencies) round(elapsed time.Duration) round {
	all := l[0].h
	for i := 1; i < len(l); i++ {
		all.Merge(l[i].h)
	}
	at := func(percent float64) time.Duration { return time.Duration(all.ValueAtPercentile(percent)) }
	return round{ops: int(all.TotalCount()), rate: float64(all.TotalCount()) / elapsed.Seconds(), p50: at(50), p99: at(99)}
}

// The function "after" returns a value for drive's parameter "stop". It ends a round after the
// given time, but not before the first command: a round without commands has no rate.
func after(length time.Duration) func(time.Duration) bool {
	var begun atomic.Bool
	return func(d time.Duration) bool { return (begun.Load() || begun.Swap(true)) && d >= length }
}

// commands returns a value for drive's parameter "stop". It ends a round after about n commands
// of all clients together.
func commands(n int) func(time.Duration) bool {
	var done atomic.Int64
	return func(time.Duration) bool { return done.Add(1) > int64(n) }
}
