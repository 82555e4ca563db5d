package vsr_test

import (
	"cmp"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/vsrengine/vsr"
)

// searchScenario is a run without deviations. The group goes through "setup", and the search then
// deviates anywhere in "steps". A step is an action, perhaps with a replica. Without one, it concerns
// every replica, but only a primary takes a proposal.
type searchScenario struct {
	name             string
	voters, pipeline int
	setup, steps     string
}

var searchScenarios = []searchScenario{
	{"commands", 3, 2, "", "propose, read, propose, tick, read"},
	{"failover", 3, 2, "propose", "isolate A, propose, tick, tick, propose, read, heal, tick"},
	{"two_views", 3, 2, "isolate A, propose, propose", "timeout B, propose B, heal, isolate B, timeout C, propose"},
	{"slow_disk", 3, 2, "propose", "hang C, isolate B, propose, timeout A, heal, tick, propose"},
	{"restart", 3, 2, "propose", "restart A, tick, tick, tick, propose, restart C, tick"},
	{"reads", 3, 2, "read, tick", "pause A, timeout B, propose, read, restart C, heal, read"},
	{"slow_reads", 3, 2, "read C, propose, restart C, tick", "pause A, read C, heal, propose"},
	{"corruption", 3, 2, "propose, timeout B, isolate A, propose", "pause B, corrupt-header C, heal, tick, propose"},
	{"catch_up", 3, 1, "isolate C, propose, propose, snapshot, propose, propose", "snapshot, heal, tick, propose"},
	{"recovery", 3, 1, "transfer B, isolate C, propose, propose, snapshot, propose, snapshot, heal, tick",
		"cut AC, restart C, propose, snapshot, heal, tick"},
	{"behind", 3, 1, "isolate B, propose, propose, snapshot, propose, snapshot", "heal, isolate A, timeout B, tick, tick, propose"},
	{"grow", 3, 2, "propose, join D", "add D, tick, snapshot, promote D, propose"},
	{"shrink", 4, 2, "propose, tick", "remove A, snapshot, propose, tick"},
	{"missed_epoch", 4, 1, "propose, tick, isolate C", "demote D, snapshot, propose, propose, snapshot, heal, tick"},
	{"wipe", 2, 2, "join C, add C, tick, promote C, propose", "wipe C, tick, propose"},
	{"deposed", 3, 2, "join D, add D, tick, pause A, timeout B", "promote D, propose, wipe D, heal, tick"},
	{"five", 5, 2, "propose", "partition AE, propose, timeout B, propose, read, heal"},
	{"five_reads", 5, 2, "join F, add F, tick, read E, partition AEF, timeout B, propose B", "heal, read E, read F"},
	{"lost_change", 5, 1, "isolate E, propose, heal, partition AE, add F, timeout B, propose B, propose B, snapshot, propose B, snapshot",
		"heal, tick, tick"},
	{"lost_tail", 5, 2, "partition AE, propose, propose, timeout B, propose B, propose B, snapshot", "heal, tick"},
}

var scenarioActions = []*action{
	doTick, doPropose, doRead, doSnapshot, doJoin, doAdd, doPromote, doDemote, doRemove, doTransfer,
	doTimeout, doIsolate, doPartition, doCut, doPause, doHang, doRestart, doWipe, doCorruptBody, doCorruptHeader, doHeal,
}

func parseSteps(text string) (moves []move) {
	for step := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' }) {
		name, replicas, _ := strings.Cut(strings.TrimSpace(step), " ")
		i := slices.IndexFunc(scenarioActions, func(a *action) bool { return a.name == name })
		if i < 0 {
			panic("a scenario has an unknown step: " + step)
		}
		m := move{action: scenarioActions[i], at: idOf(replicas)}
		for _, r := range replicas {
			m.side.add(idOf(string(r)))
		}
		moves = append(moves, m)
	}
	return moves
}

// world returns the state after the setup. Timeouts are as short as possible, so that runs are short:
// every tick brings a heartbeat and the resends.
func (sc *searchScenario) world(memory bool, defect vsr.Defect) *world {
	cfg := vsr.DefaultConfig()
	cfg.Seed, cfg.PipelineMax, cfg.Memory, cfg.Defect = 1, sc.pipeline, memory, defect
	cfg.HeartbeatTicks, cfg.ResendTicks, cfg.SuspectTicksMin, cfg.SuspectTicksMax = 1, 1, 2, 2
	cfg.ViewChangeTicks, cfg.SyncTicksMax, cfg.StallTicksMax = 3, 3, 6
	w := newWorld(cfg, newProperties(names{}))
	w.checks.seed, w.left = cfg.Seed, 1 // messages of the setup can arrive late, too
	var members []vsr.Member
	for i := range sc.voters {
		members = append(members, vsr.Member{ID: vsr.ID(i + 1), Role: vsr.Voter})
	}
	for _, m := range members {
		w.format(m.ID, &vsr.Record{Members: vsr.NewMembership(members...), Virgin: true})
	}
	w.tracing = true // so that the checks learn the names of the entries
	w.agenda = parseSteps(sc.setup)
	w.playScenario()
	if !w.failed() {
		w.trace = []string{"setup: " + cmp.Or(sc.setup, "none")}
	}
	w.tracing, w.agenda = false, parseSteps(sc.steps)
	return w
}

// playScenario follows the fair schedule to the end of the agenda.
func (w *world) playScenario() {
	for w.drain() && len(w.agenda) > 0 {
		w.play(move{action: doStep})
	}
}

// scenarioWorld returns the state after the setup of a scenario and mode, such as "wipe/disk".
func scenarioWorld(name string, defect vsr.Defect) *world {
	name, mode, _ := strings.Cut(name, "/")
	i := slices.IndexFunc(searchScenarios, func(sc searchScenario) bool { return sc.name == name })
	return searchScenarios[i].world(mode == "memory", defect)
}
