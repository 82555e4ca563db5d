// Package placer is the placement controller. It decides which replicas move, where to, and when.
//
// Each round of its loop (placer.go) collects facts (facts.go), passes them to one pure function (choose.go), and starts the
// moves that this returns. One function judges every target node (judge.go), and one memory has the failed ones (memory.go).
// The leader of the system group has the standing goals. A drain or a rebalance adds its own on the node that was asked,
// while the call lasts (drain.go, rebalance.go). explain.go gives the reasons to the status. expire.go forgets dead nodes.
//
// It does not work out layouts or the steps of a move, which package plan does, and it takes no step itself. Safety does not
// depend on it: the catalogue admits one move for each group, whichever nodes choose them.
//
// Read choose.go first.
package placer
