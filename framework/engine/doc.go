// Package engine is the contract between the framework and a consensus engine: what an
// engine must do, what it is given, and the errors that it returns.
//
// Audience: authors of engines. Other programs need only its errors.
//
// It contains no engine. The node executes the entries that an engine
// has committed. To write an engine, read engine.go first, then driver.go and errors.go, and run
// the tests in framework/enginetest. Package framework/enginekit has the parts that every
// engine needs.
//
// The terms are neutral. The engines' own terms for them are:
//
//	framework    hashicorp/raft        viewstamped replication
//	leader       leader                primary
//	follower     follower              backup
//	term         term                  view (epoch and counter)
//	position     index                 op and place in its batch
//	entry        log entry             command of a batch
//	learner      nonvoter              standby
//	membership   configuration         epoch configuration
package engine
