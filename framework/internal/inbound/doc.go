// Package inbound serves the calls of other nodes (peerpb.PeerServer). It uses only this node's own replicas, so a
// forwarded request is never forwarded again. Packages router and peer are the calling end.
//
// Read server.go first. batches.go has the flow control of forwarded commands and reads, and the other files the
// handlers, by subject.
package inbound
