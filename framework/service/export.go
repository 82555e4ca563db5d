package service

// ExportReport says how far back an export reaches. Times are the group's, in Unix nanoseconds.
type ExportReport struct {
	// AfterNumber and AfterTime are those of the state with which it begins. Both are 0 if that is the
	// empty state of the new group.
	AfterNumber uint64 `json:"after_number"`
	AfterTime   int64  `json:"after_time"`
	// Time is the time at its end.
	Time int64 `json:"time"`
	// Unexecuted says that entries follow that the leader's machine has not executed, as in a halted group.
	Unexecuted bool `json:"unexecuted,omitempty"`
}
