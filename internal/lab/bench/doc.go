// Package bench has the benchmarks of this repository. It starts engines and groups, and
// compares them in alternating rounds. It prints medians, ranges and ratios,
// and draws no conclusions. For users there is package compare, which runs real clusters
// with faults and checks, and ranks the engines.
//
// Read table.go first: it prints the results. Then read turns.go and drive.go (the clients' loop),
// engines.go, host.go and executor.go (an engine alone), group.go (an engine with the whole
// framework above it) and follower.go (replicas in their own processes). Each scenario_*.go file has
// one scenario.
//
// # Tables
//
// 'make bench' prints all tables. A computer's speed changes from minute to minute, so each row
// takes turns of 200 ms with a reference (A B B A …), and a ratio uses only the turns of one round.
// A cell has the median rate of the rounds, the median p50, and the median ratio with its range. A
// range wider than a fifth of the median is marked, and that ratio proves nothing. BENCH_ROUNDS (5)
// sets the number of rounds, and BENCH_ROUND (1s) how long each side runs in one.
//
// Three replicas run in one process, each with its own directory, and use TCP on loopback. Each
// client is a goroutine that waits for its answer before it sends the next command. A command has 256
// bytes and is stored in a map, under one of 10,000 keys. The replicas share the processors and the
// disk, so a change that saves packets or CPU time gains more here than on separate machines.
//
// A table shows the steady state, without these effects:
//   - A growing heap. The first access to a page of memory can cost more than a command. So each row
//     first runs turns that do not count.
//   - A growing log. New files are slower than reused ones. So a log is filled and truncated first.
//   - The previous turn. All replicas catch up, a snapshot replaces the log, and the collector runs.
//   - The other side's heap. See [Table.OwnProcess].
//   - The pauses between turns, in which the Go runtime returns pages to the system.
//     GODEBUG=madvdontneed=0 keeps them, and 'make bench-limit' sets it.
//
// The reference of 'make bench-limit' is package limit, so a ratio shows how much of the computer an engine
// uses. The row "limit, again" shows the error of the method. Rows that do only a part of the work
// estimate the highest ratio that can be had, but are no strict bounds. Ratios in memory depend on the
// processor, because the limit spends most of its time in the kernel, and an engine does not.
//
// # Scenarios
//
// 'make bench-all' also runs all scenarios. This runs one, in ./vsrengine or ./raftengine:
//
//	go test ./vsrengine -run '^$' -benchtime 1x -bench ScenarioRestart
//
// The names, and the variables that size them:
//
//	Down             one of three replicas is stopped
//	Frozen           a follower's process is paused          BENCH_FREEZE (30s)
//	Restart          replicas start with a long log          BENCH_ENTRIES (1000000)
//	CatchUp          a follower has missed as many commands  BENCH_ENTRIES
//	Snapshot         one is taken and sent under load        BENCH_SNAPSHOT (1024 MiB), BENCH_SNAPSHOT_RATE (64 MiB a second)
//	HandOver         leadership is transferred under load
//	Idle             many groups without load                BENCH_GROUPS (1000; raftengine 200)
//	Growing          the log needs new files
//	Writes           what the disk writes for a command
//	Allocs           the leader's allocations for a command
//	Sizes, Replicas  16 bytes to 1 MiB; 1 to 7 replicas (only vsrengine)
//
// # Costs
//
// Times vary too much between computers for a test. So TestCosts_alone counts each command's allocations and
// executed statements, and fails if a count in testdata/costs.txt grows by a tenth. RECORD_COSTS=1
// records new counts.
package bench
