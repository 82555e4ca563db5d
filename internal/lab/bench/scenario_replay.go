package bench

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/lab/bench/limit"
)

// loaders is the number of clients that fill a log.
const loaders = 512

// Restart restarts one replica, and then all replicas at once, with a long log and no
// snapshot. It prints the time from the engine's start until the engine has announced the
// last command. The state machine does nothing. For comparison, Restart also prints how
// long a map would take to store the commands.
func Restart(b *testing.B, e Engine) {
	n := entriesOf(b)
	for range b.N {
		s := e.start(b, EnginesConfig{Work: DropCommands})
		load := drive(b, s, loaders, Commands(CommandBytes), commands(n))
		s.must(s.Level())
		at, _ := s.leader.Load().at()

		one := s.follower()
		s.must(one.stop())
		begin := time.Now()
		s.must(one.start())
		opened := time.Since(begin)
		s.must(one.until(at))
		follower := time.Since(begin)

		for _, r := range s.nodes {
			s.must(r.stop())
		}
		begin = time.Now()
		s.must(s.startTogether())
		s.awaitLeader()
		s.must(s.leader.Load().until(at))
		all := time.Since(begin)
		s.must(s.Apply(Commands(CommandBytes)(0, 0)))
		serving := time.Since(begin)
		printResult("Restart with %s commands to replay, %s: a follower %s until all commands are announced (New returned after %s); all three at once %s until the leader has announced all, %s until a new command is answered; a map machine would take %s more; the log was filled at %s op/s",
			thousands(float64(load.ops)), e, short(follower), short(opened), short(all), short(serving), short(machineTime(load.ops)), thousands(load.rate))
		b.ReportMetric(follower.Seconds(), "follower-s")
		b.ReportMetric(serving.Seconds(), "serving-s")
	}
}

// startTogether starts all replicas at the same time.
func (s *Engines) startTogether() error {
	var starting sync.WaitGroup
	errs := make([]error, len(s.nodes))
	for i, n := range s.nodes {
		starting.Go(func() { errs[i] = n.start() })
	}
	starting.Wait()
	return errors.Join(errs...)
}

// machineTime returns how long it takes to put n commands into a map.
func machineTime(n int) time.Duration {
	state, command := map[uint64][]byte{}, Commands(CommandBytes)
	begin := time.Now()
	for i := range n {
		data := command(0, i)
		state[limit.Key(data)] = data
	}
	return time.Since(begin)
}

// CatchUp stops a follower while the others continue. It prints how fast the follower
// catches up when it runs again.
func CatchUp(b *testing.B, e Engine) {
	n := entriesOf(b)
	for range b.N {
		s := e.start(b, EnginesConfig{})
		late := s.follower()
		s.must(late.stop())
		load := drive(b, s, loaders, Commands(CommandBytes), commands(n))
		at, _ := s.leader.Load().at()
		took := timed(func() {
			s.must(late.start())
			s.must(late.until(at))
		})
		rate := float64(load.ops) / took.Seconds()
		how := "from the log"
		if late.installs() > 0 {
			how = "from a snapshot and the log"
		}
		printResult("Catch-up of a replica that missed %s commands, %s: %s, %s a second, %s", thousands(float64(load.ops)), e, short(took), thousands(rate), how)
		b.ReportMetric(rate, "entries/s")
	}
}

// trailingMax is more than the number of old commands that a log keeps after a snapshot.
const trailingMax = 50_000

// Snapshots makes the leader take a large snapshot, and then send one to a follower whose
// log is too old. BENCH_SNAPSHOT sets the size in MiB (default 1024). It prints the
// clients' latency during both steps.
func Snapshots(b *testing.B, e Engine, clients int) {
	size := int64(envInt(b, "BENCH_SNAPSHOT", 1024)) * mib
	for range b.N {
		s := e.start(b, EnginesConfig{Apart: true})
		leader := s.leader.Load()
		during(b, s, clients, func() { time.Sleep(time.Second) }) // warm-up
		quiet := drive(b, s, clients, Commands(CommandBytes), after(5*time.Second))
		var took time.Duration
		taken := during(b, s, clients, func() { took = timed(func() { s.must(leader.snapshot(size)) }) })
		s.must(s.Level())

		late := s.follower()
		s.must(late.stop())
		for _, bytes := range []int64{0, size} { // two snapshots, because the leader keeps its log from the second newest snapshot on
			drive(b, s, loaders, Commands(CommandBytes), commands(trailingMax))
			s.must(s.snapshot(bytes))
		}
		at, _ := leader.at()
		peak := heapPeak()
		var sent time.Duration
		sending := during(b, s, clients, func() {
			sent = timed(func() {
				s.must(late.start())
				s.must(late.until(at))
			})
		})
		how := ""
		if late.installs() == 0 {
			how = " (NOT by the snapshot: the log was sufficient)"
		}
		printResult("A snapshot of %d MiB, %s, %d clients: p99 %s when quiet; while it is taken, for %s, %s (ratio %.2f); while it is sent and installed, for %s%s, %s (ratio %.2f); %s, %s, %s op/s; heap of the leader's process at most %d MiB",
			size/mib, e, clients, short(quiet.p99), short(took), short(taken.p99), p99Ratio(taken, quiet), short(sent), how, short(sending.p99), p99Ratio(sending, quiet),
			thousands(quiet.rate), thousands(taken.rate), thousands(sending.rate), peak()/mib)
		b.ReportMetric(p99Ratio(taken, quiet), "taken-p99-ratio")
		b.ReportMetric(p99Ratio(sending, quiet), "sent-p99-ratio")
	}
}

func p99Ratio(r, quiet round) float64 { return float64(r.p99) / float64(quiet.p99) }

func timed(f func()) time.Duration {
	begin := time.Now()
	f()
	return time.Since(begin)
}
