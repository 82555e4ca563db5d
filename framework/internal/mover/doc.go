// Package mover changes the members of a group, step by step, and keeps the catalogue's placement in line with them.
// It also transfers and balances leaderships. It does not decide which replicas move: an operator or package placer
// does.
//
// mover.go has single membership changes, and job.go the moves of several steps.
package mover
