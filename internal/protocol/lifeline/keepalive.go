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

// A lease says for how long a session is sure to last. It is never changed, only replaced.
type lease struct {
	timeout   time.Duration
	confirmed time.Time // when the last request was sent that the group has confirmed
	obstacle  string    // why it has confirmed no later one
}

func newLease(timeout time.Duration, confirmed time.Time) *lease {
	return &lease{timeout, confirmed, "no node has answered"}
}

// end is a tenth early: that is for the drift of clocks, and for the user's work to stop.
func (e *lease) end() time.Time { return e.confirmed.Add(e.timeout - e.timeout/10) }

// checkClock ends the line if its lease is over.
func (l *Line) checkClock() {
	if e := l.lease.Load(); e != nil && l.ctx.Err() == nil && time.Until(e.end()) <= 0 {
		l.End(&Failure{Code: codeExpired, Message: fmt.Sprintf(
			"the session may have timed out: the group has not confirmed it within its timeout of %s (%s); open another session", e.timeout, e.obstacle)})
	}
}

// Keep keeps a session alive that has just been opened. "sent" is when the first request to open it
// was sent. If that is long ago, Keep first starts the timeout anew, within ctx.
//
// The group counts the timeout from some moment after a request was sent. So the line counts from the sending.
func (l *Line) Keep(ctx context.Context, timeout time.Duration, sent time.Time) *Failure {
	for try := 0; try < 3 && time.Since(sent) > timeout/3; try++ {
		sent = time.Now()
		if f := l.remote.KeepAlive(ctx, 0); f != nil {
			return f
		}
	}
	l.lease.Store(newLease(timeout, sent))
	l.join(func() {
		for l.Ended() == nil {
			l.renew()
		}
	})
	return l.Ended()
}

// renew waits until a keep-alive is due, and returns with a new lease, or when the old one is over. While
// there is no answer it sends further keep-alives, because one node may hang, and all may be slow.
func (l *Line) renew() {
	type attempt struct {
		sent    time.Time
		failure *Failure
	}
	var attempts sync.WaitGroup
	defer attempts.Wait()
	old := l.lease.Load()
	ctx, cancel := context.WithDeadline(l.ctx, old.end())
	defer cancel()
	due := time.NewTimer(time.Until(old.confirmed.Add(old.timeout / 3)))
	defer due.Stop()
	answers := make(chan attempt)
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
			due.Reset(old.timeout / 6)
		case a := <-answers:
			switch {
			case a.failure == nil:
				l.lease.Store(newLease(old.timeout, a.sent))
				return
			case a.failure.Code == codeExpired:
				l.End(a.failure)
			case ctx.Err() == nil:
				l.lease.Store(&lease{old.timeout, old.confirmed, a.failure.Message})
			}
		case <-ctx.Done():
			l.checkClock() // before the attempts have returned
			return
		}
	}
}
