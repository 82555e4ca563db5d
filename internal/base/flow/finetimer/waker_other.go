//go:build !linux

package finetimer

import "time"

// waker does nothing: on other systems a Timer is as precise as the runtime's own.
type waker struct{}

func wakeAfter(time.Duration) *waker { return nil }

func (*waker) release() {}
