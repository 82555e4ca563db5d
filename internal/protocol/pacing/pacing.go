// Package pacing has the rules about time that keep clients and forwarding nodes from making an overload worse. The
// packages for Python and TypeScript follow the same rules.
package pacing

import (
	"math/rand/v2"
	"time"
)

// MayShare reports whether requests with these timeouts may travel under one deadline. A replica rejects a request a
// sixteenth of its timeout early, so each caller still hears of that in time. A timeout of 0 is none.
func MayShare(a, b time.Duration) bool { return (a - b).Abs() <= min(a, b)/32 }

// Reserve returns the part of its timeout that a command must have left after a wait inside the client. Otherwise a long
// queue would send only commands that are about to expire, and none would succeed.
func Reserve(timeout time.Duration) time.Duration { return min(timeout/4, 500*time.Millisecond) }

// Jitter lengthens a pause by up to a half, so that callers that have failed together do not return together.
func Jitter(pause time.Duration) time.Duration { return pause + rand.N(pause/2+1) }

// AfterRejection returns the pause before a request is sent again that an overloaded group has rejected. The deadline
// is zero for none. The result is false if the caller is better served by the rejection now: the pause would take more than
// half of the time that is left, or leave less than a quarter of the timeout or retryReserveMax, whichever is less.
func AfterRejection(retryAfter time.Duration, began, deadline time.Time) (pause time.Duration, worthwhile bool) {
	pause = Jitter(retryAfter)
	reserve := min(deadline.Sub(began)/4, retryReserveMax)
	return pause, deadline.IsZero() || time.Until(deadline) > pause+max(pause, reserve)
}

// retryReserveMax leaves a response 125 ms for its way back. With much less, a short delay would turn a rejection into an
// unknown outcome.
const retryReserveMax = 2 * time.Second
