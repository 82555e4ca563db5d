// Package finetimer has timers that fire on time, for the models of networks and disks.
//
// On Linux an idle Go program sleeps in whole milliseconds, and a node's timer slack adds
// another one. So a plain timer would turn a delay of 1 ms into one of up to 3 ms.
package finetimer

import "time"

// Timer is a time.Timer, with a timer of the kernel that wakes the Go runtime when it is
// due. No goroutine waits for the kernel's timer, so a Timer also works in a synctest bubble.
type Timer struct {
	// C receives the time when the timer fires.
	C <-chan time.Time

	timer *time.Timer
	waker *waker
}

// New returns a timer that fires after d. It may hold a file descriptor until Stop, which
// the caller must call exactly once.
func New(d time.Duration) Timer {
	t := time.NewTimer(d) // first, so that it is due when the runtime wakes
	return Timer{C: t.C, timer: t, waker: wakeAfter(d)}
}

// Stop releases the timer, whether or not it has fired.
func (t Timer) Stop() {
	t.timer.Stop()
	t.waker.release()
}

// Sleep waits for d.
func Sleep(d time.Duration) {
	t := New(d)
	<-t.C
	t.Stop()
}
