// Package peer contains the calls from one node to another: the connections, the streams
// that forward commands and reads to a leader in batches, and the encoding of errors.
// Errors keep the difference between "did not happen" and "may have happened".
//
// Package framework decides which node to call and what to do with the answer. Package
// framework also serves the calls (internal/inbound). Read peer.go first, then link.go and lane.go.
package peer
