package trial

import (
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

// Board has the trials that are under way on a replica, for its status. It is safe for concurrent use.
type Board struct {
	mu  sync.Mutex
	all []*Progress // the oldest first
}

// Add shows a trial until the returned function is called.
func (b *Board) Add(machine string) (_ *Progress, remove func()) {
	p := &Progress{machine: machine}
	p.Enter("waiting for a copy of the state")
	b.mu.Lock()
	defer b.mu.Unlock()
	b.all = append(b.all, p)
	return p, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.all = slices.DeleteFunc(b.all, func(other *Progress) bool { return other == p })
	}
}

// ShowSwitch shows what follows a trial. Once the group has decided, nothing else tells that this replica still works on it.
func (b *Board) ShowSwitch(machine string) (remove func()) {
	p, remove := b.Add(machine)
	p.Enter("switching, while commands wait")
	return remove
}

// Status describes the oldest trial. The others wait for it.
func (b *Board) Status() *service.TrialStatus {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.all) == 0 {
		return nil
	}
	p := b.all[0]
	return &service.TrialStatus{Machine: p.machine, Stage: *p.stage.Load(), Bytes: p.bytes.Load()}
}

// Progress says how far one trial has come. It is safe for concurrent use.
type Progress struct {
	machine string
	stage   atomic.Pointer[string]
	bytes   atomic.Int64
}

// Enter begins a stage.
func (p *Progress) Enter(stage string) {
	p.bytes.Store(0)
	p.stage.Store(&stage)
}

// Write counts bytes of the present stage.
func (p *Progress) Write(b []byte) (int, error) {
	p.bytes.Add(int64(len(b)))
	return len(b), nil
}

// A shownSnapshot shows how much of it has been written.
type shownSnapshot struct {
	fsm.Snapshot
	progress *Progress
	then     string    // the stage after its last byte, or ""
	ended    time.Time // is set by WriteTo
}

func (s *shownSnapshot) WriteTo(w io.Writer) (int64, error) {
	n, err := s.Snapshot.WriteTo(io.MultiWriter(w, s.progress))
	if s.ended = time.Now(); s.then != "" {
		s.progress.Enter(s.then)
	}
	return n, err
}
