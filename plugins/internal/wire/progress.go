package wire

import "time"

const (
	// progressEvery is how often a plugin tells of the timers that fire in a long batch.
	progressEvery = 50 * time.Millisecond
)

// progress sends what the machine tells fsm.TimersFired. A short batch needs no message for that.
type progress struct {
	stream batches
	batch  uint64
	fired  int // since toldAt
	toldAt time.Time
}

func (p *progress) begin(batch uint64) { p.batch, p.fired, p.toldAt = batch, 0, time.Now() }

func (p *progress) add(fired int) {
	if p.fired += fired; time.Since(p.toldAt) >= progressEvery {
		_ = p.stream.SendMsg(&resultsOut{batch: p.batch, fired: p.fired}) // the batch's results meet the same error
		p.begin(p.batch)
	}
}
