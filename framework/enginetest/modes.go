package enginetest

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

// In durability mode "memory", a replica that stops loses its state and gets it back from
// the other replicas. The group survives such a stop as long as only a minority is
// without state at any time.

const memoryMode = "memory"

// needsDisk lists the cases that stop more replicas at once than memory mode allows, and
// why each case must do that.
var needsDisk = map[string]string{
	"OneReplica":                      "the only replica stops, and no other has its state",
	"CrashAndRestartAll":              "all replicas stop at once",
	"RestartEveryoneWithNewAddresses": "all replicas stop at once; RollingRestart shows it one by one",
	"SnapshotAndRestart":              "all replicas stop at once",
	"RestoreInterrupted":              "all replicas stop at once",
	"ReadAfterRestartWithOnlyANoOp":   "all replicas stop at once",
	"ResultTooLarge":                  "all replicas restart, to change a constant of the group",
	"Learner":                         "two of three voters stop, to show that a learner does not replace them; LearnersCountForNothing cuts them off instead",
	"CloseAndReopen":                  "all replicas stop at once",
	"EngineReopens":                   "all replicas stop at once",
	"CommandKillsEveryMachine":        "all replicas stop at once, halted",
}

// needsMemory lists the cases that test the loss of memory.
var needsMemory = map[string]bool{"MemoryLost": true, "MemoryOfAMinorityLost": true}

// A restriction is one of the things that a partial engine can declare. Its cases cannot run without what the engine
// lacks. A case that needs that only for a part asks engine.Features itself.
type restriction struct {
	field      string
	isDeclared func(engine.Features) bool
	cases      []string
}

var restrictions = []restriction{
	{"FixedMembers", engine.Features.HasFixedMembers, []string{
		"Learner", "PromoteAndDemote", "RemoveFollower", "RemoveLeader", "Replace", "OneChangeAtATime", "ChangeThatWouldLoseTheQuorum",
		"ReadDuringMembershipChange", "RemovedReplicaRestarts", "LearnersCountForNothing", "EngineChangeRefused", "EngineLearnerStays",
		"EngineProgressInChange", "EngineProgressAfterReplacement",
	}},
	{"UntrimmedLog", func(f engine.Features) bool { return f.UntrimmedLog }, []string{
		"CatchUpBySnapshot", "EngineCompacted", "EngineInstall", "EngineProgressInSnapshot",
	}},
	{"NoTransfer", func(f engine.Features) bool { return f.NoTransfer }, []string{
		"Transfer", "EngineTransferRefused", "EngineTransferUnderLoad", "EngineTransferFails", "EngineProgressInTransfer",
		"LeaderWithoutMachineHandsOver", "LeaderClockIsLate", // in these, the leader hands over by itself
	}},
}

// skipReason returns the reason why a case cannot run in a mode or on a partial engine, "" if it can.
func skipReason(s Start, name string) string {
	for _, r := range restrictions {
		if r.isDeclared(s.Driver.Features) && slices.Contains(r.cases, name) {
			return "the engine declares Features." + r.field
		}
	}
	cutsPower := slices.ContainsFunc(powerCases, func(c powerCase) bool { return c.name == name })
	switch why, disk := needsDisk[name]; {
	case cutsPower && s.Durability == memoryMode:
		return "needs durable storage: it cuts the power"
	case cutsPower && !s.supportsFS():
		return untested
	case cutsPower && s.Real:
		return "cuts the power at exact moments, so it runs only in virtual time"
	case s.Real && slices.ContainsFunc(progressCases, func(c progressCase) bool { return c.name == name }):
		return "begins its faults at exact moments, so it runs only in virtual time"
	case disk && s.Durability == memoryMode:
		return "needs durable storage: " + why
	case needsMemory[name] && s.Durability != memoryMode:
		return "is about what memory mode loses"
	}
	return ""
}

const untested = "DURABILITY IS UNTESTED: no case cuts the power, so an engine that never syncs would pass. " +
	"Keep all files on engine.Config.FS, and declare that with engine.Driver.SupportsFS"

func (s Start) supportsFS() bool { return s.Driver.SupportsFS != nil && s.Driver.SupportsFS(s.Options) }

// warnIfUntested writes to the standard error, because the reason for a skip is shown only with -v.
func warnIfUntested(t *testing.T, s Start) {
	if s.Durability != memoryMode && !s.supportsFS() {
		fmt.Fprintf(os.Stderr, "WARNING: %s: %s\n", t.Name(), untested)
	}
	for _, r := range restrictions {
		if r.isDeclared(s.Driver.Features) {
			fmt.Fprintf(os.Stderr, "NOTE: %s: the engine declares Features.%s, so these cases are skipped: %s\n", t.Name(), r.field, strings.Join(r.cases, ", "))
		}
	}
}

// checkNames fails if a table above names an unknown case.
func checkNames(t *testing.T) {
	known := map[string]bool{}
	for _, c := range cases {
		known[c.name] = true
	}
	for _, c := range engineCases {
		known[c.name] = true
	}
	for _, c := range progressCases {
		known[c.name] = true
	}
	for name := range needsDisk {
		if !known[name] {
			t.Errorf("needsDisk names the unknown case %s", name)
		}
	}
	for _, r := range restrictions {
		for _, name := range r.cases {
			if !known[name] {
				t.Errorf("restrictions names the unknown case %s", name)
			}
		}
	}
	for name := range needsMemory {
		if !known[name] {
			t.Errorf("needsMemory names the unknown case %s", name)
		}
	}
}

// canStop reports whether one more replica may stop. If the state is on disk, any replica
// may stop. In memory mode, the voters without the group's state must stay a minority:
// those that are stopped, those that have restarted and not caught up, and the given
// node.
func (c *cluster) canStop(n *node) bool {
	if c.s.Durability != memoryMode {
		return true
	}
	m := c.newestMembership()
	lacking := 0
	for _, o := range c.nodes {
		v, ok := m.Find(o.id)
		if ok && v.Suffrage == engine.Voter && (o == n || !o.hasState()) {
			lacking++
		}
	}
	return lacking <= (m.Voters()-1)/2
}

func (c *cluster) newestMembership() (m engine.Membership) {
	for _, n := range c.live() {
		if s := n.g.EngineStatus(); s.Membership.ID >= m.ID {
			m = s.Membership
		}
	}
	return m
}

// hasState reports whether a replica runs and has the group's state.
func (n *node) hasState() bool {
	if n.g == nil {
		return false
	}
	if n.lostMemory {
		switch n.g.EngineStatus().Role {
		case engine.RoleFollower, engine.RoleLeader:
			n.lostMemory = false
		}
	}
	return !n.lostMemory
}
