package finetimer

import (
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// waker is a timerfd, which has no slack. The runtime polls it because it is an os.File
// that does not block. Nobody reads it: its event only ends the runtime's sleep.
type waker struct {
	fd   int
	file *os.File // closes fd when the pool has dropped the waker
}

var idle sync.Pool

// wakeAfter returns nil if the kernel has no timer to give. The Timer is then only less precise.
func wakeAfter(d time.Duration) *waker {
	if d <= 0 {
		return nil
	}
	w, _ := idle.Get().(*waker)
	if w == nil {
		fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC)
		if err != nil {
			return nil
		}
		w = &waker{fd: fd, file: os.NewFile(uintptr(fd), "timer")}
	}
	_ = unix.TimerfdSettime(w.fd, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(d.Nanoseconds())}, nil)
	return w
}

// release leaves the waker set: one needless wake-up costs less than a system call each time.
func (w *waker) release() {
	if w != nil {
		idle.Put(w)
	}
}
