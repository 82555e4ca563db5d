// Package suspender suspends a node's followers while the node is low on memory or disk, and resumes them afterwards.
// The status of such a replica says that it "stands aside". For memory, it closes the replica's state machine until
// the state fits again. For disk, it limits how far the log may grow (supervisor/log_gate.go). health/aside.go has the
// rules.
//
// A replica without a state machine can take no snapshot. It copies its leader's state to its disk instead, so that
// its log stays short. It also does so before it resumes, because replaying its log would pass through states that did
// not fit.
package suspender
