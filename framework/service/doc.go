// Package service defines what a node offers to its clients and to the program that
// embeds it: the Service interface with its requests and answers, the specification of
// a group with its limits, and the status of nodes, groups and replicas.
//
// Audience: programs that use a node's own methods.
//
// The Node of package framework implements Service. Read service.go first, then
// requests.go, groupspec.go and status.go.
package service
