// Package lineage keeps a copy of a node's data directory from taking the node's place.
//
// Consensus counts on a node never forgetting a vote or an entry. A virtual machine that is cloned, or put back
// to an image, has the node's id and has forgotten both. Its own disk cannot tell, so the other nodes do:
//
//  1. A node makes a new mark every tick while its replicas change, and more rarely otherwise: the random id of
//     its start, and a count. It syncs the mark as part of its past, and only then shows that past to others.
//  2. Each other node keeps the newest mark that it was shown, and shows it back, in every handshake.
//  3. A node that is shown a mark which its own past lacks is a copy. It notes that on its disk, and its replicas
//     stay closed until an operator has chosen this directory.
//
// A crash never looks like a copy, because nobody has a mark that was not synced. A copy goes unnoticed
// if it is less than about a tick behind, or while it meets only nodes that have seen nothing later of the original.
//
// The node's own verdict is the one that lasts. The other side sees the same, and refuses the connection, which
// also stops a copy that runs an earlier release. But it notes nothing: what it was shown may have been sent by
// a process that has ended since.
//
// Two processes that run with one id are twins. They show each other their stamps, and the one that is behind ends.
//
// An operator's choice of a directory does not say for which cluster it was made: it may be a clone's, in a restore drill.
// So a chosen directory ends no twin, and is no witness against a node whose mark of it it has skipped. It takes the
// original's place only with nodes that no longer hear from that, and a minority of those closes nothing (contacts.go).
//
// The package knows no replica, file or connection. Read past.go first, then record.go, which has what an operator
// can change. keeper.go judges what other nodes show, run.go makes the marks, and twins.go decides between twins.
package lineage
