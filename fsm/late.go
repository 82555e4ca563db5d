package fsm

import "context"

// Late tells a machine what to do with those of its timers that can be late, such as renewals and reminders. It is
// equal on all replicas. The zero value, which earlier hosts give, makes them ordinary timers.
//
// They count for Result.Due like any other. The host sends one tick after the other while some are due, and
// commands get their turns in between.
type Late struct {
	// Wait says that they do not fire before commands, and in a tick only as Fire says.
	Wait bool
	// Fire is 0 except in a tick with Wait. So many of those that are due fire, the earliest first, and after all
	// ordinary timers that are due. One that fails counts too.
	Fire int
}

// FailingTimers describes the timers whose last attempt has failed. It is no part of a result, and may differ
// between replicas.
type FailingTimers struct {
	Count int64
	// Newest describes the last failure for an operator. It is "" if this machine has seen none.
	Newest string
}

type progressKey struct{}

// TimersFired tells the host that a long step is not hung: n more timers have fired, which were set before that
// step. A plugin's deadline then begins anew. Do not count a timer that the step itself has set, or one that sets
// itself for ever would never be stopped.
//
// Call it only within Apply, on its goroutine and with its context. [Typed] and [Timers.FireContext] do that.
func TimersFired(ctx context.Context, n int) {
	if tell, ok := ctx.Value(progressKey{}).(func(int)); ok {
		tell(n)
	}
}

// WithProgress is for hosts. It returns a context for Apply, with a function that gets the calls of [TimersFired].
func WithProgress(ctx context.Context, fired func(n int)) context.Context {
	return context.WithValue(ctx, progressKey{}, fired)
}
