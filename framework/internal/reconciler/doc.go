// Package reconciler makes a node run the replicas that the catalogue places on it. It starts and stops them through
// package supervisor, deletes the data of destroyed groups, and tells the catalogue what only a group's leader knows.
//
// Read reconciler.go first.
package reconciler
