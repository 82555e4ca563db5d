// Package staging has a replica's large files that are not its engine's or its machine's: the payloads that restores
// name by their hash, and the temporary files of backups, exports and upgrades.
//
// Each replica has a [Store], and all replicas of a node share a [Budget] for their disk. The store checks that a payload
// is whole. Whether a machine can load it, and from which node a missing one is fetched, is decided in package replica.
//
// Invariants:
//   - A payload has its name only once it is whole, tested and durable.
//   - Prune keeps every payload that a replay or an export may still need.
//   - The budget is asked before every write. Downloads give way to everything else.
//
// Read store.go first, then budget.go. file.go has the temporary file that connects them.
package staging
