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
