package compare

import (
	"time"

	"github.com/diarchy/diarchy/internal/trace"
)

// Format is the version of Result's JSON form. Adding a field keeps the version. A change that
// would mislead a program written for the old form needs a new version.
const Format = 1

// Result is a whole comparison. Field names end in their unit: _s is seconds, _us
// microseconds, _bytes bytes. Rates are per second.
type Result struct {
	Format  int       `json:"format"`
	Started time.Time `json:"started"`
	TookS   float64   `json:"took_s"`
	// Command is the command line that repeats this comparison.
	Command []string `json:"command"`
	Host    Host     `json:"host"`
	Work    Work     `json:"work"`
	// Engines are the contestants, in the order in which the user named them. Tables and
	// charts keep that order.
	Engines []Engine `json:"engines"`
	// Loads has one element for each engine and each offered load. Faults has one for each
	// engine and each fault. Recoveries has one for each engine and each way to catch up.
	Loads      []Load     `json:"loads"`
	Faults     []Fault    `json:"faults,omitempty"`
	Recoveries []Recovery `json:"recoveries,omitempty"`
	// Placements has one element for each engine and each place of the leader, if Work has a Layout.
	Placements []Placement `json:"placements,omitempty"`
	// PowerCuts has one element for each engine, if the faults include "power-cut".
	PowerCuts []PowerCut `json:"power_cuts,omitempty"`
	// Explanations has one element for each engine, if Config.Explain was set.
	Explanations []Explanation `json:"explanations,omitempty"`
	// Problems are reasons to doubt the figures: the run was interrupted, a node stopped
	// unexpectedly, or other programs kept the computer busy.
	Problems []string `json:"problems,omitempty"`
	// Recommendation is what [Recommend] concluded from the rest, for programs that read only the JSON.
	Recommendation *Recommendation `json:"recommendation,omitempty"`
}

// Host is the computer that everything ran on.
type Host struct {
	CPU         string  `json:"cpu"`
	Cores       int     `json:"cores"`
	MemoryBytes uint64  `json:"memory_bytes"`
	OS          string  `json:"os"`
	Kernel      string  `json:"kernel"`
	Go          string  `json:"go"`
	Version     string  `json:"version"`
	Commit      string  `json:"commit,omitempty"`
	Filesystem  string  `json:"filesystem"`
	FsyncP50us  float64 `json:"fsync_p50_us"`
	FsyncP99us  float64 `json:"fsync_p99_us"`
	// FastestSyncUS is the fastest of many syncs of a block that was overwritten in place.
	FastestSyncUS float64 `json:"fastest_sync_us,omitempty"`
	// Busy is the share of all cores, 0 to 1, that other programs used just before the
	// comparison.
	Busy float64 `json:"busy"`
}

// Work is the workload, the same for every engine.
type Work struct {
	Machine string `json:"machine"`
	Nodes   int    `json:"nodes"`
	// Processes is true if every node is a process of its own. Otherwise all nodes are in
	// this process.
	Processes    bool    `json:"processes"`
	SizeBytes    int     `json:"size_bytes"`
	Keys         int     `json:"keys"`
	Distribution string  `json:"distribution"`
	ReadPercent  float64 `json:"read_percent"`
	ReadLevel    string  `json:"read_level,omitempty"`
	// Mix is the name of the YCSB workload, if one was chosen.
	Mix     string  `json:"mix,omitempty"`
	RoundS  float64 `json:"round_s"`
	Repeats int     `json:"repeats"`
	// Commands is the number of different example commands, if the clients sent these instead of
	// puts and gets. SizeBytes is then their mean size, Keys is 0, and the reads are the machine's own queries.
	Commands int `json:"commands,omitempty"`
	// RTTus is added to the round trip between any two nodes, and LossPercent of the packets
	// between them are lost and sent again. SyncUS is added to each sync of a node's disk.
	// All three are models: docs/performance/compare-method.md describes them.
	RTTus       float64 `json:"rtt_us,omitempty"`
	LossPercent float64 `json:"loss_percent,omitempty"`
	SyncUS      float64 `json:"sync_us,omitempty"`
	// IOPS limits the syncs a second of each node's disk; 0 is no limit. It is a model too.
	IOPS int `json:"iops,omitempty"`
	// Layout puts nodes and clients into sites. It replaces RTTus, and decides Nodes.
	Layout *Layout `json:"layout,omitempty"`
	// TLS secures the connections between nodes, and those of clients.
	TLS bool `json:"tls,omitempty"`
	// Arrivals is [Random] if the operations of open loops start at random times. It is empty
	// in a Result if they start at equal intervals.
	Arrivals string `json:"arrivals,omitempty"`
	// injectable starts the cluster with support for network and disk faults.
	injectable bool
	// equalTimeouts gives the engine the same timeouts as all other engines.
	equalTimeouts bool
	// recorder gets the traces of the cluster's engines. It is nil for a cluster that is measured.
	recorder *trace.Recorder
}

// Engine is a contestant.
type Engine struct {
	// Name is unique within a Result, for example "vsr" or "raft:boltdb".
	Name string `json:"name"`
	// Settings are the settings that the engine ran with, as far as it reports them.
	Settings map[string]string `json:"settings,omitempty"`
	// Outside is true if the engine was already running outside this program, for example as
	// an etcd cluster.
	Outside bool `json:"outside,omitempty"`
	// Group is the block of a node's configuration that makes the measured group. It is "" if there is none.
	Group string `json:"group,omitempty"`
}

// Load is one engine under one offered load, over several rounds.
type Load struct {
	Engine string `json:"engine"`
	// Clients is the number of clients in a closed loop: each waits for an answer before it
	// sends the next operation. If Rate is set, the load is an open loop: Rate operations
	// start every second, however slow the answers are, and latency counts from the scheduled
	// start.
	Clients int     `json:"clients"`
	Rate    float64 `json:"rate,omitempty"`
	Rounds  []Round `json:"rounds"`
	// LeastWriteUS and LeastReadUS are the least possible latencies: one round trip and one
	// sync for a write, and one round trip for a linearizable read. They are absent unless
	// Work has a round trip, a layout or a sync. On a layout they are means over the clients' sites.
	LeastWriteUS float64 `json:"least_write_us,omitempty"`
	LeastReadUS  float64 `json:"least_read_us,omitempty"`
}

// Round is one run of a load.
type Round struct {
	// BeganS is the start, counted from Result.Started. The engines take turns, so other rounds
	// may run between two rounds of a Load.
	BeganS float64 `json:"began_s"`
	TookS  float64 `json:"took_s"`
	// Done counts the operations that were answered. Refused counts those answers in which the
	// state machine refused the operation.
	Done    int64 `json:"done"`
	Refused int64 `json:"refused,omitempty"`
	Retries int64 `json:"retries"`
	// Errors counts failed operations by kind of error.
	Errors map[string]int64 `json:"errors,omitempty"`
	// PerSecond is Done divided by TookS.
	PerSecond float64 `json:"per_second"`
	// Reached is the share of an open loop's operations, 0 to 1, that the engine kept up with.
	Reached float64 `json:"reached,omitempty"`
	Latency Latency `json:"latency"`
	// Writes and Reads are the latencies of the workload's writes and reads, without the
	// operations of the correctness check, and without histograms.
	Writes *Latency `json:"writes,omitempty"`
	Reads  *Latency `json:"reads,omitempty"`
	// From divides Writes and Reads by the clients' site, on a Layout.
	From    []SiteLatency `json:"from,omitempty"`
	Cost    Cost          `json:"cost"`
	Verdict Verdict       `json:"verdict"`
	// Problem is the reason not to trust this round's figures, if there is one.
	Problem string `json:"problem,omitempty"`
}

// Placement is one engine with its leader in one site of a Layout, over several rounds.
type Placement struct {
	Engine string `json:"engine"`
	Leader string `json:"leader"`
	// Clients and Rate are the load, as in a Load.
	Clients int     `json:"clients,omitempty"`
	Rate    float64 `json:"rate,omitempty"`
	Rounds  []Round `json:"rounds"`
}

// SiteLatency is what the clients of one site measured, and the least that the layout allows them.
type SiteLatency struct {
	Site string `json:"site"`
	// Share is the site's share of the operations, from 0 to 1.
	Share float64 `json:"share"`
	// Writes and Reads are absent if no such operation was answered.
	Writes *Latency `json:"writes,omitempty"`
	Reads  *Latency `json:"reads,omitempty"`
	// LeastWriteUS and LeastReadUS are 0 in a FaultRound.
	LeastWriteUS float64 `json:"least_write_us"`
	LeastReadUS  float64 `json:"least_read_us"`
}

// Latency describes all answered operations, as the clients measured them.
type Latency struct {
	MeanUS float64 `json:"mean_us"`
	P50us  float64 `json:"p50_us"`
	P90us  float64 `json:"p90_us"`
	P99us  float64 `json:"p99_us"`
	P999us float64 `json:"p999_us"`
	MaxUS  float64 `json:"max_us"`
	// Histogram is an HdrHistogram in microseconds, in the compressed V2 form, as base64.
	Histogram string `json:"histogram,omitempty"`
}

// Cost is the resources used per operation. Figures that could not be measured are absent.
type Cost struct {
	// CPU time per operation: of the leader's node, of all followers together, of the state
	// machines' processes on all nodes together, and of the clients.
	LeaderCPUus    *float64 `json:"leader_cpu_us,omitempty"`
	FollowersCPUus *float64 `json:"followers_cpu_us,omitempty"`
	MachinesCPUus  *float64 `json:"machines_cpu_us,omitempty"`
	ClientsCPUus   *float64 `json:"clients_cpu_us,omitempty"`
	// The next four figures are per operation, for all nodes together.
	Allocs    *float64 `json:"allocs,omitempty"`
	WireBytes *float64 `json:"wire_bytes,omitempty"` // sent between nodes
	// DiskBytes is what was written to the logs. The operating system's count is not used: it
	// counts whole folios of the page cache, which may be megabytes.
	DiskBytes *float64 `json:"disk_bytes,omitempty"`
	Fsyncs    *float64 `json:"fsyncs,omitempty"`
	// RSSBytes is the resident memory of the largest node at the end, including its state
	// machine's process.
	RSSBytes *float64 `json:"rss_bytes,omitempty"`
	// LagEntries is the greatest number of entries that the slowest replica was behind.
	LagEntries *float64 `json:"lag_entries,omitempty"`
}

// Verdict is what the check of a round's history found.
type Verdict struct {
	// Checked is the number of operations that were checked against the machine's model.
	Checked int `json:"checked"`
	// Linearizable is "yes", "no" or "unknown". It is unknown if the check ran out of time
	// or the machine has no model.
	Linearizable string `json:"linearizable"`
	// Lost counts acknowledged writes that are missing. Doubled counts writes that took effect
	// twice.
	Lost    int `json:"lost"`
	Doubled int `json:"doubled"`
	// Why explains in one sentence what was wrong or could not be checked.
	Why string `json:"why,omitempty"`
}

// Good reports whether everything was checked and correct.
func (v Verdict) Good() bool { return v.Linearizable == "yes" && v.Lost == 0 && v.Doubled == 0 }

// Fault is one engine under load during one kind of fault.
type Fault struct {
	Engine string `json:"engine"`
	// Name is the fault's name in --fault. On a Layout, a space and the site follow "lose-site".
	// [EqualTimeouts] is appended if all engines had the same timeouts instead of their own.
	Name   string       `json:"name"`
	Rounds []FaultRound `json:"rounds"`
}

// FaultRound is one injection of a fault. Times are in seconds from the fault; earlier
// moments are negative.
type FaultRound struct {
	// Timeline has one element for about every tenth of a second, in order and without gaps.
	Timeline []Tick `json:"timeline"`
	// Marks are moments to label in the chart: the fault at 0, and its end.
	Marks []Mark `json:"marks"`
	// FirstWriteS is the time at which the first write after the fault was acknowledged. It
	// is negative if no write was acknowledged.
	// For the fault switch-engine, it is the longest time between two acknowledged writes, which
	// begins at PauseFromS. If the round has Pauses, it is their sum.
	FirstWriteS float64 `json:"first_write_s"`
	PauseFromS  float64 `json:"pause_from_s,omitempty"`
	// Pauses are the times without writes, for the faults that can stop them late or repeatedly.
	Pauses []Pause `json:"pauses,omitempty"`
	// Outlasted is true if writes went on only after the fault was ended. A longer fault may then stop them for longer.
	Outlasted bool `json:"outlasted,omitempty"`
	// Before and During are the latencies of the operations that began shortly before the fault, and in its last two
	// seconds. Only faults that last have them. Without a Layout, each has one element.
	Before []SiteLatency `json:"before,omitempty"`
	During []SiteLatency `json:"during,omitempty"`
	// Leader is where the leader was at the end of the loss of a Layout's site.
	Leader string `json:"leader,omitempty"`
	// Spike is set for the fault "overload".
	Spike *Spike `json:"spike,omitempty"`
	// SilenceS is the longest time without any answer.
	SilenceS float64 `json:"silence_s"`
	// Dip is the greatest drop in throughput, as a share of the throughput before the fault.
	// DipS is how long throughput was below 90 % of the throughput before the fault.
	Dip     float64          `json:"dip"`
	DipS    float64          `json:"dip_s"`
	Errors  map[string]int64 `json:"errors,omitempty"`
	Refused int64            `json:"refused,omitempty"`
	Retries int64            `json:"retries"`
	Verdict Verdict          `json:"verdict"`
	Problem string           `json:"problem,omitempty"`

	faultAt time.Time
}

// Pause is a time without acknowledged writes.
type Pause struct {
	FromS float64 `json:"from_s"`
	ToS   float64 `json:"to_s"`
}

// Tick counts the answers within a short time.
type Tick struct {
	AtS    float64 `json:"at_s"`
	Done   int64   `json:"done"`
	Failed int64   `json:"failed,omitempty"`
	MaxUS  float64 `json:"max_us"`
}

// Mark labels a moment.
type Mark struct {
	AtS  float64 `json:"at_s"`
	What string  `json:"what"`
}

// Recovery is how long a replica took to catch up with the others.
type Recovery struct {
	Engine string `json:"engine"`
	// Way is "log" or "snapshot" for a replica that was stopped for a while and then got the missing
	// entries or a snapshot. It is "new" for a replica that joined the group.
	Way     string  `json:"way"`
	Entries uint64  `json:"entries"`
	Bytes   uint64  `json:"bytes,omitempty"`
	TookS   float64 `json:"took_s"`
	Problem string  `json:"problem,omitempty"`
}
