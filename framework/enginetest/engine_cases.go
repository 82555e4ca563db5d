package enginetest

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
}
