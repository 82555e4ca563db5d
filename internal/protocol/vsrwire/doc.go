// Package vsrwire encodes and decodes the messages of the Viewstamped Replication engine,
// and the values that the journal stores in the same encoding.
//
// It verifies all checksums. It opens no connections and has no queues, and it does not
// interpret messages: package vsr does. Bytes from outside never make package wire
// panic, and it checks every length against a limit before it allocates memory.
//
// docs/internals/vsr-formats.md describes every byte. Read encoder.go first, then reader.go.
// header.go and parts.go have the encodings that the journal uses too.
package vsrwire
