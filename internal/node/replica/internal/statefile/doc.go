// Package statefile has the three files that hold a group's state: the payload, which every engine stores as its
// snapshot; the backup, a tar archive around a payload; and the export, a payload with the log after it.
//
// It works on streams. It does not know a disk, an engine or when a state is taken. Sessions, calls and digests are only
// bytes to it, which their own packages encode.
//
// Invariants:
//   - Equal states give equal payloads, on every engine.
//   - A payload has the oldest format that can hold it at the group's feature level.
//   - Readers return only bytes whose checksum they have verified. Wrong or missing bytes are a codec.DamagedError, and a
//     wrong length costs no memory.
//
// Read payload.go first, then info.go for the state that is not the machine's own. backup.go and export.go have the other
// two files, chunks.go the checksums, and writers.go slows a long write down or stops it.
package statefile
