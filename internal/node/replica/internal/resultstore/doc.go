// Package resultstore keeps the results and events that a durable state machine does not keep itself.
//
// After a restart, such a state machine does not execute again what it has stored. But idempotency keys need the results of
// those commands, and consumers need their events. So the applier stores both, from the newest snapshot on, and reads them
// back in the replay. If a crash has lost some, the state machine is rebuilt from the snapshot and the log.
//
// Package resultlog has the file format.
package resultstore
