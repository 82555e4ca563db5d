// Package health judges replicas, groups and clusters. Probes, 'diarchy status', the page, metrics,
// the choice of leaders and the placer all use this one judgement.
//
// Its functions ask no node, read no clock and change nothing: they get the catalogue, and what the
// nodes have reported. Read replica.go first, then group.go.
package health
