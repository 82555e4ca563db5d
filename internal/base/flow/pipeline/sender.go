package pipeline

import (
	"runtime"
	"sync"
)

// Sender decides which goroutine writes to a stream, and when. Many goroutines queue something, and
// one at a time sends what is queued.
type Sender struct {
	send    func(byCaller bool)
	wake    chan struct{} // capacity 1
	sending sync.Mutex
}

// NewSender returns a Sender for a function that sends what is queued. The function is told whether it
// runs in Send or in Run.
func NewSender(send func(byCaller bool)) *Sender {
	return &Sender{send: send, wake: make(chan struct{}, 1)}
}

// Run sends what Send leaves to it, until "stop" is closed.
func (s *Sender) Run(stop <-chan struct{}) {
	for {
		select {
		case <-s.wake:
		case <-stop:
			return
		}
		yield()
		s.sending.Lock()
		s.send(false)
		s.sending.Unlock()
	}
}

// Send sees that what is queued is sent. If "itself" is true and no other goroutine is sending, the
// caller sends, which is faster. Otherwise it wakes Run, and does not block.
func (s *Sender) Send(itself bool) {
	if !itself || !s.sending.TryLock() {
		signal(s.wake)
		return
	}
	defer s.sending.Unlock()
	s.send(true)
}

// yield lets other goroutines run before a message is made. Answers wake many at once, and each soon
// queues something. If they run first, one message carries it all.
func yield() { runtime.Gosched() }

// signal puts a value into a channel of capacity 1, unless it has one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
