package engine

import (
	"errors"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/diarchy/diarchy/internal/base/flow/finetimer"
)

// DiskFaults injects disk faults below the engines of a node. An engine calls Store
// before a write and Sync before an fsync. If Config.DiskFaults is nil, the engine calls
// neither. DiskFaults is safe for concurrent use; create one with NewDiskFaults.
type DiskFaults struct {
	mu     sync.Mutex
	state  atomic.Pointer[diskState]
	freeAt time.Time // when the fsyncs so far have used up their share of DiskFault.IOPS; guarded by mu
}

// DiskFault describes the state of a disk; the zero value is a healthy disk.
type DiskFault struct {
	// Slow is added to the duration of each fsync. When the disk recovers, an fsync in
	// progress ends at once.
	Slow time.Duration
	// Full: no new space can be allocated, as on a full volume. Overwriting in place
	// still works.
	Full bool
	// Broken: writes and fsyncs fail with an input/output error.
	Broken bool
	// IOPS limits the fsyncs a second, as a throttled volume does; 0 is no limit. The fsyncs of all
	// groups wait in one queue, and then for Slow.
	IOPS int
}

// diskState is immutable. Its channel "changed" is closed when a newer state has replaced
// it.
type diskState struct {
	DiskFault
	changed chan struct{}
}

// NewDiskFaults returns the faults of a healthy disk.
func NewDiskFaults() *DiskFaults {
	f := &DiskFaults{}
	f.state.Store(&diskState{changed: make(chan struct{})})
	return f
}

// Set replaces the state of the disk.
func (f *DiskFaults) Set(now DiskFault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	old := f.state.Swap(&diskState{DiskFault: now, changed: make(chan struct{})})
	close(old.changed)
	if now.IOPS <= 0 {
		f.freeAt = time.Time{}
	}
}

// enqueue returns how long a new fsync waits for those before it.
func (f *DiskFaults) enqueue(now time.Time, iops int) time.Duration {
	if iops <= 0 {
		return 0
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	wait := max(0, f.freeAt.Sub(now))
	f.freeAt = now.Add(wait + time.Second/time.Duration(iops))
	return wait
}

var errBrokenDisk = errors.New("injected: input/output error")

// Store must be called before a write that needs new disk space. The write must fail with
// the error returned, if any.
func (f *DiskFaults) Store() error {
	switch s := f.state.Load(); {
	case s.Broken:
		return errBrokenDisk
	case s.Full:
		return syscall.ENOSPC
	}
	return nil
}

// Sync must be called before each fsync. It waits for DiskFault.IOPS and Slow, or until the disk
// recovers. The fsync must fail with the error returned, if any.
func (f *DiskFaults) Sync() error {
	s := f.state.Load()
	began := time.Now()
	for queued := f.enqueue(began, s.IOPS); ; s = f.state.Load() {
		left := s.Slow - time.Since(began)
		if s.IOPS > 0 {
			left += queued
		}
		if left <= 0 {
			break
		}
		t := finetimer.New(left)
		select {
		case <-t.C:
		case <-s.changed:
		}
		t.Stop()
	}
	if s.Broken {
		return errBrokenDisk
	}
	return nil
}
