package world

import (
	"maps"
	"slices"
	"strings"
)

// rareLines are rare paths of the product, each with a part of the line that it logs.
var rareLines = map[string]string{
	"raft's transfer of a snapshot fails":       "failed to send snapshot to",
	"raft replaces the end of a log":            "clearing log suffix",
	"raft steps down without a quorum":          "failed to contact quorum",
	"raft gives way, as its entries vanish":     "entries reach no majority",
	"raft replaces a killed leader at once":     "this replica campaigns at once",
	"a dead connection is given up":             "gave up connections whose bytes",
	"raft restarts after a snapshot":            "restarting raft",
	"raft removes a log behind its snapshot":    "removing a log that is older",
	"raft repairs its log from another replica": "damaged entries were restored",
	"raft cuts off its damaged log":             "truncated before its first damaged entry",
	"raft's snapshot covers damaged entries":    "the newest snapshot covers them",
	"raft withdraws while its disk hangs":       "a storage call hangs",
	"vsr withdraws while its disk is full":      "the disk is full: this replica",
	"vsr fetches an entry that it cannot read":  "an entry cannot be read",
	"a damaged record is found":                 "a record is damaged",
	"a damaged snapshot is passed over":         "a snapshot is damaged",
	"a start applies the shared log":            "the shared log is applied",
	"the shared log fails":                      "the shared log is out of use",
	"a log loses its end with the shared log":   "the end of the log is unknown",
	"a torn note is dropped":                    "is torn or damaged",
	"a file is restored from its copy":          "restored from its copy",
	"a snapshot cannot be written":              "snapshot failed",
	"a leader stores a follower's snapshot":     "a follower's snapshot is stored",
	"a leader finds no follower to capture":     "no follower has done so",
	"a stopped replica is opened again":         "it will be tried again",
	"a move is given up":                        "a move is given up",
	"a leader with a slow disk gives way":       `handing leadership over.*disk is slow`,
	"a replica's old data is set aside":         "data is set aside",
	"a replica is found to make no progress":    "makes no progress",
	"a node is replaced without the operator":   "has been gone for long",
	"a node misses the end of its group":        "destroyed while this node was away",
	"a leader hands over because of its clock":  `handing leadership over.*clock`,
	"a node stops as a leader":                  "not handed over before closing",
	"an upgrade's outcome is asked for again":   "outcome of an upgrade is unknown",
	"gossip refutes the death of its node":      "Refuting a dead message",
	"a connection ends by TCP's timers":         "connection timed out",
	"a leader calls a switch off":               "the switch of engines is called off",
	"a replica misses a seal":                   "has missed the end of an era",
	"a replica in a new era fetches a state":    "taking another member's state",
	"a crash loses the result of a key":         "a crash has lost its result",
	"a step of a switch fails":                  "a step of the switch of engines has failed",
}

// partialLines are the rare paths that only a run with a partial engine has.
var partialLines = map[string]string{
	"a move begins an era":                 `a step of a move.*new era`,
	"a leader hands over before it leaves": "its replica leaves the group",
	"a leader without a state restarts":    "it leads before it has the group's state",
}

// PartialCounters returns their names.
func PartialCounters() []string { return slices.Collect(maps.Keys(partialLines)) }

// rareMetrics are rare paths that log nothing, each with the counter that shows it.
var rareMetrics = map[string]string{
	"raft installs a snapshot":           "diarchy_raft_snapshots_installed_total",
	"vsr installs a snapshot":            "diarchy_vsr_snapshots_installed_total",
	"the shared log has a checkpoint":    "diarchy_shared_log_checkpoints_total",
	"vsr drops a message":                "diarchy_vsr_messages_dropped_total",
	"vsr changes its view":               "diarchy_vsr_view",
	"a follower begins a read":           "diarchy_follower_reads_total",
	"vsr changes its epoch":              "diarchy_vsr_epoch",
	"the queue of commands is full":      "diarchy_proposals_refused_total",
	"a node refuses another's handshake": "diarchy_peer_refused_total",
}

// Counters returns the names of the rare paths.
func Counters() []string {
	return slices.Concat(slices.Collect(maps.Keys(rareLines)), slices.Collect(maps.Keys(rareMetrics)), []string{voidEntries, startInSwitch})
}

// countRareLine counts the rare paths that a line of the log shows.
func (w *World) countRareLine(line string) {
	for _, signs := range []map[string]string{rareLines, partialLines} {
		for name, sign := range signs {
			if begin, end, _ := strings.Cut(sign, ".*"); strings.Contains(line, begin) && strings.Contains(line, end) {
				w.Count(name)
			}
		}
	}
}

// countRareMetrics counts each path once that the metrics of a process show. They are read when it
// has crashed and when the run is over, so those of a replica that was closed before are missed.
func (p *Process) countRareMetrics(metrics map[string]float64) {
	for name, metric := range rareMetrics {
		if metrics[metric] == 0 {
			continue
		}
		if _, counted := p.counted.LoadOrStore(name, true); !counted {
			p.Computer.w.Count(name)
		}
	}
}
