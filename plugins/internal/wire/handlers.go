package wire

import (
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/fsmpb"
)

// handlerFailureBytesMax is how much of a handler's failure is sent, and kept.
const handlerFailureBytesMax = 4096

// handlerFailures are the failures of timers and notices, as the last reply to a batch reports them.
type handlerFailures struct {
	timers fsm.FailingTimers
	notice string
}

// handlerFailuresOf asks a machine after a batch. Each function may be nil.
func handlerFailuresOf(timers func() fsm.FailingTimers, notice func() string) (f handlerFailures) {
	shortened := func(text string) string { return text[:min(len(text), handlerFailureBytesMax)] }
	if timers != nil {
		f.timers = timers()
		f.timers.Newest = shortened(f.timers.Newest)
	}
	if notice != nil {
		f.notice = shortened(notice())
	}
	return f
}

// accessors returns the functions of fsm.Opened that read f. Each is nil if the machine has no such handler.
func (f *handlerFailures) accessors(can *fsmpb.Capabilities) (timers func() fsm.FailingTimers, notice func() string) {
	if can.GetTicks() {
		timers = func() fsm.FailingTimers { return f.timers }
	}
	if can.GetCallers() {
		notice = func() string { return f.notice }
	}
	return timers, notice
}
