// Package supervisor keeps a node's replicas running. It opens them, opens them again after a failure, and closes
// them. It does not decide which replicas the node has: package reconciler does. Package replica has what a replica
// does while it runs.
//
// Read supervisor.go first, then replica.go and reopen.go.
package supervisor
