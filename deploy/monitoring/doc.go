// Package monitoring has a configuration of Prometheus, alert rules and a Grafana dashboard.
// The package's tests try these files on a real Prometheus and a real cluster.
// docs/operating/monitoring.md explains how to use the files.
//
// Audience: operators, who need its files. There is nothing to import.
package monitoring
