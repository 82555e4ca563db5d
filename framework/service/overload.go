package service

// Overload describes a replica that keeps rejecting requests because its state machine cannot execute them in time.
// A kind of request that it does not reject has zero rates.
type Overload struct {
	Commands Rates `json:"commands,omitzero"`
	Queries  Rates `json:"queries,omitzero"`
}

// Rates are requests per second, in those of the last five seconds in which some were rejected.
type Rates struct {
	// Offered counts each retry too.
	Offered float64 `json:"offered"`
	Served  float64 `json:"served"`
}
