package enginetest

// cases are the cases that need a whole cluster. Their functions are in the cases_ files.
var cases = []testCase{
	// Replication, crashes and restarts.
	{"Elect", 3, caseElect},
	{"Replicate", 3, caseReplicate},
	{"OneReplica", 1, caseOneReplica},
	{"FiveReplicas", 5, caseFiveReplicas},
	{"FailOver", 3, caseFailOver},
	{"FailOverAgainAndAgain", 3, caseFailOverAgain},
	{"CrashAndRestartAll", 3, caseCrashAll},
	{"RestartEveryoneWithNewAddresses", 3, caseNewAddresses},
	{"ShutdownHandsOver", 3, caseShutdown},

	// Raft's five safety properties, each with the faults that endanger it most.
	{"ElectionSafety", 5, caseElectionSafety},
	{"LeaderAppendOnly", 3, caseLeaderAppendOnly},
	{"LogMatching", 3, caseLogMatching},
	{"LeaderCompleteness", 5, caseLeaderCompleteness},
	{"StateMachineSafety", 3, caseStateMachineSafety},

	// Links and machines.
	{"CutLeaderOff", 3, caseCutLeader},
	{"CutOneWay", 3, caseCutOneWay},
	{"CutBridge", 5, caseBridge},
	{"MinorityCommitsNothing", 5, caseMinority},
	{"HalfIsNoQuorum", 4, caseHalves},
	{"PauseLeader", 3, casePauseLeader},
	{"FaultsUnderLoad", 5, caseFaultsUnderLoad},
	{"MachineHangs", 3, caseMachineHangs},
	{"LeaderWithoutMachineHandsOver", 3, caseMachineLost},
	{"CommandKillsEveryMachine", 3, caseDeadly},
	{"CommandThatThrowsIsSkipped", 3, caseSkipped},
	{"LeaderDiskHangs", 3, caseDiskHangs},
	{"LeaderDiskFails", 3, caseDiskFails},
	{"LeaderDiskFull", 3, caseDiskFull},
	{"LeaderClockIsLate", 3, caseLateClock},
	{"ResultTooLarge", 3, caseResultTooLarge},
	{"BackPressure", 3, caseBackPressure},

	// Membership.
	{"Learner", 3, caseLearner},
	{"PromoteAndDemote", 3, casePromote},
	{"RemoveFollower", 3, caseRemoveFollower},
	{"RemoveLeader", 3, caseRemoveLeader},
	{"Replace", 3, caseReplace},
	{"OneChangeAtATime", 3, caseOneChange},
	{"ChangeThatWouldLoseTheQuorum", 3, caseWouldLoseQuorum},
	{"Transfer", 3, caseTransfer},

	// Snapshots.
	{"SnapshotAndRestart", 3, caseSnapshotRestart},
	{"CatchUpBySnapshot", 3, caseCatchUpBySnapshot},
	{"SnapshotsUnderLoad", 3, caseSnapshotsUnderLoad},
	{"RestoreBackup", 3, caseRestoreBackup},
	{"RestoreInterrupted", 3, caseRestoreInterrupted},
	{"UpgradeUnderLoad", 3, caseUpgradeUnderLoad},

	// Sessions and reads.
	{"SessionsThroughLeaderChanges", 3, caseSessions},
	{"ReadLevels", 3, caseReadLevels},
	{"ReadAfterElectionAndNoWrite", 3, caseReadAfterElection},
	{"ReadAfterRestartWithOnlyANoOp", 3, caseReadAfterNoOp},
	{"ReadDuringMembershipChange", 3, caseReadDuringChange},
	{"DeposedLeaderReadsNothing", 3, caseDeposedReads},

	// Restarts.
	{"FiveVotersTwoDown", 5, caseFiveTwoDown},
	{"RollingRestart", 3, caseRollingRestart},
	{"CloseAndReopen", 3, caseCloseAndReopen},
	{"CloseUnderLoad", 3, caseCloseUnderLoad},
	{"SnapshotWhileCutOff", 3, caseSnapshotCutOff},

	// Machines that compute different results on different replicas; see divergence.go.
	{"MachineReadsTheClock", 3, caseDivergence},
	{"MachineIteratesAMap", 3, caseDivergence},
	{"MachineDrawsLots", 3, caseDivergence},

	// Sizes and slowness.
	{"CommandSizes", 3, caseCommandSizes},
	{"ManyAtOnce", 3, caseManyAtOnce},
	{"SlowFollower", 3, caseSlowFollower},
	{"NoQuorumForLong", 3, caseNoQuorumForLong},

	// Removed replicas and learners.
	{"RemovedReplicaRestarts", 3, caseRemovedRestarts},
	{"LearnersCountForNothing", 3, caseLearnersCount},

	// Memory mode.
	{"MemoryOfAMinorityLost", 3, caseMemoryMinority},
	{"MemoryLost", 3, caseMemoryLost},
}

// engineCases are the cases that run engines alone. Their functions are in the engine_
// files.
var engineCases = []engineCase{
	// The log and the outcomes of proposals.
	{"EngineEntries", 3, engineEntries, nil},
	{"EngineEntriesBounded", 3, engineEntriesBounded, nil},
	{"EngineCompacted", 3, engineCompacted, nil},
	{"EngineOutcomes", 3, engineOutcomes, nil},
	{"EngineRefusals", 3, engineRefusals, smallQueue},
	{"EngineManyAtOnce", 3, engineManyAtOnce, nil},
	{"EngineBigAndEmpty", 3, engineBigAndEmpty, nil},

	// Reads and status.
	{"EngineReadIndex", 3, engineReadIndex, nil},
	{"EngineReadIndexRefused", 3, engineReadIndexRefused, nil},
	{"EngineReadsSeeWrites", 3, engineReadsSeeWrites, nil},
	{"EngineFollowerReads", 3, engineFollowerReads, nil},
	{"EngineFollowerReadsCutOff", 3, engineFollowerReadsCutOff, nil},
	{"EngineFollowerReadsDeposed", 5, engineFollowerReadsDeposed, nil},
	{"EngineChanged", 3, engineChanged, nil},
	{"EngineStatus", 3, engineStatus, nil},

	// Snapshots.
	{"EngineSnapshots", 3, engineSnapshots, nil},
	{"EngineSnapshotFails", 3, engineSnapshotFails, nil},
	{"EngineSnapshotWhileRead", 3, engineSnapshotWhileRead, nil},
	{"EngineInstall", 3, engineInstall, nil},

	// Membership and leadership.
	{"EngineTransferRefused", 3, engineTransferRefused, nil},
	{"EngineTransferUnderLoad", 3, engineTransferUnderLoad, nil},
	{"EngineTransferFails", 3, engineTransferFails, nil},
	{"EngineChangeRefused", 3, engineChangeRefused, nil},
	{"EngineLearnerStays", 3, engineLearnerStays, nil},

	// Close.
	{"EngineCloseInFlight", 3, engineCloseInFlight, nil},
	{"EngineCloseCutOff", 3, engineCloseCutOff, nil},
	{"EngineReopens", 3, engineReopens, nil},

	// The classic bug that needs no power cut.
	{"EngineCommitsWithAMajority", 5, engineCommitsWithAMajority, nil},
}

// progressCases are the cases in which a majority must commit while the faults last. Their functions are in engine_progress.go.
var progressCases = []progressCase{
	{"EngineProgressInElection", progressInElection},
	{"EngineProgressInSnapshot", progressInSnapshot},
	{"EngineProgressInTransfer", progressInTransfer},
	{"EngineProgressInChange", progressInChange},
	{"EngineProgressAfterReplacement", progressAfterReplacement},
}

// powerCases are the cases that cut the power of engines. Their functions are in engine_durability.go.
var powerCases = []powerCase{
	{"EngineSyncs", "never syncs", once(engineSyncs)},
	{"EngineSyncsBeforeItAcknowledges", "acknowledges, then syncs", once(engineSyncsFirst)},
	{"EngineRemembersItsVote", "forgets its vote in a restart", once(engineRemembersVote)},
	{"EngineRemembersItsPromise", "forgets its promise in a restart", once(engineRemembersPromise)},
	{"EnginePowerCutOfOne", "leaves a part of its log or snapshot unsynced", once(enginePowerCutOfOne)},
	{"EnginePowerCutOfOneAtASync", "cannot recover from an interrupted write", atSyncs{}.run},
	{"EnginePowerCutOfAllAtASync", "cannot recover from an interrupted write", atSyncs{all: true}.run},
}
