package service

import "time"

// Overload describes a replica that keeps rejecting or delaying requests because its state machine cannot execute them in time.
// A kind of request that is not affected has zero rates.
type Overload struct {
	Commands Rates `json:"commands,omitzero"`
	Queries  Rates `json:"queries,omitzero"`
}

// Rates are requests per second, in those of the last five seconds in which some were rejected or delayed.
type Rates struct {
	// Offered counts those that were served or rejected, and each retry too.
	Offered float64 `json:"offered"`
	Served  float64 `json:"served"`
	// Wait is the longest time for which a served request has queued.
	Wait time.Duration `json:"wait,omitempty"`
}
