package lifeline

import (
	"context"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// This file has the two rules by which a lock outlasts errors. The cases of sdks/suite hold the clients of
// other languages to the same.

// Contend calls "ask", which waits for a lock in a new session, until that succeeds, or fails in a way that
// asking again cannot help. A waiter has done nothing under the lock, so when it has lost its place in the
// queue, it takes a new one. From then on it also outlasts what its session would have outlasted.
//
// If ctx ends between two calls, there is a last one, so that the error names ctx.
func Contend(ctx context.Context, ask func() *Failure) {
	for again := false; ; again = true {
		f := ask()
		if f == nil || ctx.Err() != nil {
			return
		}
		placeLost := f.Code == codeExpired || f.Code == codeResultGone || f.Code == codeOtherHistory || f.Code == codeDeadline
		if !placeLost && !(again && isOutlasted(f)) {
			return
		}
		notify.Sleep(ctx, persistPause)
	}
}

// guardRound is the longest time for which a holder relies on events, without reading its key.
const guardRound = 15 * time.Second

// Guard returns true when a lock has been taken from its holder, and false when ctx ends. The function
// "watch" reads the lock's key at once and after each change. It returns true if the key is no longer the
// holder's, and false after any error. Guard then calls it again.
func Guard(ctx context.Context, watch func(context.Context) (taken bool)) (taken bool) {
	for ; ctx.Err() == nil; notify.Sleep(ctx, persistPause) {
		round, cancel := context.WithTimeout(ctx, guardRound)
		taken := watch(round)
		if cancel(); taken {
			return true
		}
	}
	return false
}
