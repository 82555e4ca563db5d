// Package admission keeps a state machine from getting more work than it can finish in time. The excess waits in
// front of the log, or of the machine, where it can still be rejected as "did not happen".
//
// Three types decide, without a lock or a clock of their own. A commandBacklog or a queryBacklog measures the machine
// and makes a forecast. From that, the queue decides which requests start, wait or are rejected. A Valve runs them.
// The backlog also tells the queue what each client's requests cost (costs.go). Read queue.go first.
//
// The package limits time, not bandwidth: package turns shares a node's disk and network between groups.
package admission
