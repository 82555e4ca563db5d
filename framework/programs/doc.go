// Package programs has what 'diarchy deploy' ships: builds, their signatures, the keys that a node allows, and
// the node's store of them. It runs nothing, and does not know which builds a cluster needs.
//
// Audience: those who work on Diarchy. It is a part of the node, and programs do not need it.
//
// A build travels and is stored as a bundle: its [Head] as one line of JSON, and then its files, one after the
// other. Three links lead from a group's log to the bytes that run:
//   - the name of the machine has the checksum of the build's [Build.Statement];
//   - the statement has the checksum of each file;
//   - a key of the node's [Signers] has signed the statement.
//
// Nothing else is trusted: not the sender of a bundle, and not the catalogue.
//
// Read build.go first, then bundle.go, signers.go, store.go and store_share.go.
package programs
