// Package catalogue holds what a cluster has agreed on about itself: its nodes, its
// groups and the placement of the groups' replicas. It is the state machine of the system
// group, so its state depends only on the commands in that group's log.
//
// The package itself does not start or move replicas. Each node compares its replicas
// with the catalogue and acts on the difference (framework/internal/reconciler).
// Read state.go first, then apply.go.
package catalogue
