// Package plan decides how the members of a group change: which move begins (begin.go), what the next
// step of a move is (next.go, and eras.go for engines with fixed members), which moves the cluster chooses itself (rebalance.go), how long
// those wait (waits.go), which moves a standby calls for (standby.go), and what a take-over does (takeover.go).
//
// Its functions ask no node, read no clock and change nothing. They get the catalogue, and the
// judgement of package health. Each step follows from these alone, so a node can take over a move
// at any point, and two nodes that work on the same move choose the same steps.
package plan
