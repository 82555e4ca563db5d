package enginerig

import (
	"os"
	"slices"

	"github.com/diarchy/diarchy/internal/base/system/race"
)

// Cases of framework/enginetest, by name.
var (
	// busiest are the cases with the most concurrency. Together they use every function of an
	// engine.
	busiest = []string{
		"FaultsUnderLoad", "SessionsThroughLeaderChanges", "CloseUnderLoad", "SnapshotsUnderLoad", "UpgradeUnderLoad", "CatchUpBySnapshot",
		"Replace", "ReadDuringMembershipChange", "RollingRestart", "RestoreBackup", "MachineHangs", "LeaderDiskFails", "LeaderDiskHangs", "BackPressure",
		"MemoryOfAMinorityLost", "EngineOutcomes", "EngineChanged", "EngineSnapshotWhileRead", "EngineInstall", "EngineTransferUnderLoad", "EngineCloseInFlight",
	}
	// onSockets are the cases that behave differently on real sockets, clocks and cores:
	// buffers fill up, addresses change, replicas stop during a call, and leaders are
	// replaced during a read. None of these cases fails if a leader loses its leadership
	// because the computer is busy.
	onSockets = []string{
		"FailOver", "RestartEveryoneWithNewAddresses", "FaultsUnderLoad", "CatchUpBySnapshot", "CloseUnderLoad", "DeposedLeaderReadsNothing",
	}
	// onStores are the cases that depend on the log store. In these cases, the log is
	// truncated, compacted, filled, reopened, damaged, or read for other replicas.
	onStores = []string{
		"OneReplica", "CrashAndRestartAll", "LogMatching", "LeaderCompleteness", "FaultsUnderLoad", "LeaderDiskHangs", "LeaderDiskFails", "LeaderDiskFull",
		"SnapshotAndRestart", "CatchUpBySnapshot", "SnapshotsUnderLoad", "RestoreInterrupted", "RollingRestart", "CloseAndReopen", "SnapshotWhileCutOff",
		"CommandSizes", "ManyAtOnce", "EngineEntries", "EngineEntriesBounded", "EngineCompacted", "EngineBigAndEmpty", "EngineSnapshots", "EngineInstall",
		"EngineCloseInFlight", "EngineReopens",
	}
)

// Busiest is a Skip function for enginetest.Start. Under the race detector, which makes
// tests ten times slower, it selects only the cases with the most concurrency. Without the race
// detector it selects all cases.
func Busiest(name string) string {
	if !race.Enabled || all() || slices.Contains(busiest, name) {
		return ""
	}
	return "with the race detector, only the busiest cases run"
}

// OnSockets is a Skip function for runs over TCP. Such runs are slow, because they wait in
// real time. So it selects only the cases that behave differently over TCP.
func OnSockets(name string) string {
	if all() || slices.Contains(onSockets, name) {
		return ""
	}
	return "this case runs only in virtual time, which is a hundred times faster"
}

// OnStores is a Skip function for an engine's additional log stores. It selects only the
// cases that depend on the store.
func OnStores(name string) string {
	if all() || slices.Contains(onStores, name) {
		return ""
	}
	return "this case does not depend on the log store"
}

func all() bool { return os.Getenv("ENGINETEST_ALL") != "" }
