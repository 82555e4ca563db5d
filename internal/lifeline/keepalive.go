package lifeline

import (
	"context"
	"fmt"
	"sync"
	"time"
)

// The range of a session's timeout, as in package service.
const TimeoutMin, TimeoutMax = time.Second, 24 * time.Hour

// CheckTimeout checks a session's timeout; 0 is none.
func CheckTimeout(d time.Duration) *Failure {
	if d != 0 && (d < TimeoutMin || d > TimeoutMax) {
		return &Failure{Code: "invalid", Message: fmt.Sprintf("SessionOptions.Timeout is %s: expected 1s to 24h, or 0 for none", d)}
	}
	return nil
}

// Keep keeps a session alive that has just been opened. "sent" is when the first request to open it
// was sent. If that is long ago, Keep first starts the timeout anew, within ctx.
//
// The group counts the timeout from some moment after a request was sent. So the line counts from the
// sending, and ends a tenth early: that is for the drift of clocks, and for the user's work to stop.
func (l *Line) Keep(ctx context.Context, timeout time.Duration, sent time.Time) *Failure {
	for try := 0; try < 3 && time.Since(sent) > timeout/3; try++ {
		sent = time.Now()
		if f := l.remote.KeepAlive(ctx, 0); f != nil {
			return f
		}
	}
	l.join(func() {
		for l.ctx.Err() == nil {
			sent = l.renew(timeout, sent)
		}
	})
	return l.Ended()
}

// renew waits until a keep-alive is due, and returns when the one that the group confirms was sent. While
// there is no answer it sends further ones, because one node may hang, and all may be slow. If none is
// confirmed in time, it ends the line.
func (l *Line) renew(timeout time.Duration, confirmed time.Time) time.Time {
	type attempt struct {
		sent    time.Time
		failure *Failure
	}
	var attempts sync.WaitGroup
	defer attempts.Wait()
	ctx, cancel := context.WithDeadline(l.ctx, confirmed.Add(timeout-timeout/10))
	defer cancel()
	due := time.NewTimer(time.Until(confirmed.Add(timeout / 3)))
	defer due.Stop()
	answers, why := make(chan attempt), "no node has answered"
	for earlier := 0; ; {
		select {
		case <-due.C:
			a, n := attempt{sent: time.Now()}, earlier
			attempts.Go(func() {
				a.failure = persist(ctx, func() *Failure { return l.remote.KeepAlive(ctx, n) })
				select {
				case answers <- a:
				case <-ctx.Done():
				}
			})
			earlier++
			due.Reset(timeout / 6)
		case a := <-answers:
			switch {
			case a.failure == nil:
				return a.sent
			case a.failure.Code == codeExpired:
				l.End(a.failure)
			case ctx.Err() == nil:
				why = a.failure.Message
			}
		case <-ctx.Done():
			l.End(&Failure{Code: codeExpired, Message: fmt.Sprintf(
				"the session may have timed out: the group has not confirmed it within its timeout of %s (%s); open another session", timeout, why)})
			return confirmed
		}
	}
}
