// Package view is the catalogue as one node knows it: an indexed copy that may be out of date, and
// the newest such copy.
//
// It fetches nothing and stores nothing. Package framework offers it the catalogues that the node's
// own replica of the system group goes through, those that other nodes send, and the one on the disk.
//
// Invariants:
//   - a View is never modified, so any goroutine may keep one and read it without a lock;
//   - Latest never goes back: views are ordered by the system group's incarnation, then by number;
//   - the first view of an incarnation never comes from a replica that replays its log.
//
// Read view.go first, then latest.go.
package view
