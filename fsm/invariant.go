package fsm

import "context"

// An Invariant returns an error if the machine's state is one that must never be, or if the last step has
// done what it must never do. The error says what is wrong.
//
// Tests call it after every step. A node calls it only on the new version in an upgrade, and refuses
// the upgrade after an error. So it may read the whole state. It must change nothing. It is never called
// during Apply or Restore, and needs no lock.
type Invariant func(ctx context.Context, last Step) error

// A Step is the command or tick that a machine has just executed. It is zero if there is no single
// one, as after Open and Restore.
type Step struct {
	// Entry is the command. For a tick only its Time is set.
	Entry   Entry
	Notices []Notice
	Result  Result
}
