// Package monitor tells operators how a node and its cluster are: the cluster's health (monitor.go), readiness probes
// (readiness.go), and the node's Prometheus metrics (metrics.go). Package health has the rules. A running replica
// exports further metrics itself.
package monitor
