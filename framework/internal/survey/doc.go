// Package survey collects status reports from the nodes of a cluster, this one included. It does not judge them:
// package health does. survey.go asks the nodes, and self.go builds this node's own report.
package survey
