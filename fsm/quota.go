package fsm

import (
	"errors"
	"fmt"
	"strings"
)

// A group can have a quota: a limit on the size of its state. Only the machine knows what a command
// does to that size, so the machine enforces the quota. It sets Opened.Size, and calls
// [Entry.CheckQuota] before a command changes anything.

// ErrOverQuota is wrapped by the error of [Entry.CheckQuota].
var ErrOverQuota = errors.New("over the group's quota")

// CheckQuota returns an error if the command may not change the size of the state from the first
// to the second number of bytes. A command that does not grow the state is always allowed, so a group
// above its quota can shrink.
//
// After an error, change nothing and make its text the Result.Err, with nothing before it. Clients
// then get the error over_quota.
func (e Entry) CheckQuota(size, after int64) error {
	if e.Quota == 0 || after <= e.Quota || after <= size {
		return nil
	}
	// The text is part of the result, so it must not change between releases.
	return fmt.Errorf("%w: the state would grow from %d to %d bytes, and the quota is %d; nothing was changed: delete data, or raise the quota with 'diarchy group quota'",
		ErrOverQuota, size, after, e.Quota)
}

// IsOverQuota reports whether a Result.Err is the refusal of [Entry.CheckQuota].
func IsOverQuota(refusal string) bool { return strings.HasPrefix(refusal, ErrOverQuota.Error()+":") }
