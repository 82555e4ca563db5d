// Package metadata is a node's client of the system group, which replicates the catalogue of nodes and groups. It
// proposes changes, keeps the node's copy (package view) up to date, and raises the cluster's feature level. Package
// catalogue has the data and its rules.
//
// Read client.go first.
package metadata
