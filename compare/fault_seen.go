package compare

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

// observer is a Client that records the exact times of answers. The ticks of a timeline are
// too coarse to measure the time between two answers.
type observer struct {
	Client
	mu      sync.Mutex
	faultAt time.Time // time of the fault; zero before it
	placed  time.Time // when the fault was in place: only a write that begins later can be the first after the fault
	first   time.Time // time of the first acknowledgement of a write that began after "placed"
	last    time.Time // latest answer
	silence time.Duration

	late      bool          // see faultKind.late
	lastWrite time.Time     // latest acknowledgement of a write since the fault
	pause     time.Duration // the longest time without one
	pauseFrom time.Duration // its start, counted from the fault

	// Unless they are 0, pauseMin is the shortest pause to record, and a write that takes longer than writeMax does not end one.
	pauseMin, writeMax time.Duration
	pauses             []Pause
}

func newObserver(c Client, k *faultKind, w Work) *observer {
	o := &observer{Client: c, late: k.late}
	if k.summed {
		o.pauseMin = summedPauseMin + w.leeway()
	}
	if k.slows {
		o.writeMax = promptWithin + w.leewayWithLoss()
	}
	return o
}

// Do implements Client.
func (o *observer) Do(ctx context.Context, op Op) (Answer, error) {
	began := time.Now()
	a, err := o.Client.Do(ctx, op)
	if isAnswer(err) {
		o.answered(began, time.Now(), op.writes())
	}
	return a, err
}

func (o *observer) answered(began, now time.Time, write bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.writeMax > 0 && now.Sub(began) > o.writeMax {
		write = false
	}
	if !o.faultAt.IsZero() {
		o.silence = max(o.silence, now.Sub(o.last))
		if write && now.After(o.lastWrite) {
			o.endPause(now)
		}
		if write && o.first.IsZero() && !o.placed.IsZero() && began.After(o.placed) {
			o.first = now
		}
	}
	if now.After(o.last) {
		o.last = now
	}
}

// endPause records the time since the last write. The caller holds mu.
func (o *observer) endPause(now time.Time) {
	d, from := now.Sub(o.lastWrite), o.lastWrite.Sub(o.faultAt)
	if d > o.pause {
		o.pause, o.pauseFrom = d, from
	}
	if o.pauseMin > 0 && d >= o.pauseMin {
		o.pauses = append(o.pauses, Pause{from.Seconds(), (from + d).Seconds()})
	}
	o.lastWrite = now
}

// hears reports whether there was any answer yet.
func (o *observer) hears() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.last.IsZero()
}

// hasWritten reports whether a write was acknowledged that began after the fault.
func (o *observer) hasWritten() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.first.IsZero()
}

func (o *observer) markFault() {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	o.faultAt, o.placed, o.last = now, now, now
	o.first, o.silence = time.Time{}, 0
	o.lastWrite, o.pause = now, 0
}

// inPlace records that the fault takes effect only now. So writes that began earlier do not count
// as the first write after the fault.
func (o *observer) inPlace() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.placed, o.first = time.Now(), time.Time{}
}

// outage returns two times in seconds. The first is from the fault to the next acknowledged write,
// or -1 if there was none. The second is the longest time without an answer until the load's end.
func (o *observer) outage(end time.Time) (firstWriteS, silenceS float64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.pauseMin > 0 && end.Sub(o.lastWrite) >= o.pauseMin {
		o.endPause(end) // writes have not come back
	}
	switch {
	case o.first.IsZero():
		firstWriteS = -1
	case len(o.pauses) > 0:
		for _, p := range o.pauses {
			firstWriteS += p.ToS - p.FromS
		}
	case o.late:
		firstWriteS = o.pause.Seconds()
	default:
		firstWriteS = o.first.Sub(o.faultAt).Seconds()
	}
	return firstWriteS, max(o.silence, end.Sub(o.last)).Seconds()
}

// Gaps returns the round's times without writes: its Pauses, or else the one that FirstWriteS measures.
func (r FaultRound) Gaps() []Pause {
	if len(r.Pauses) > 0 || r.FirstWriteS < 0 {
		return r.Pauses
	}
	return []Pause{{r.PauseFromS, r.PauseFromS + r.FirstWriteS}}
}

// isStoppedAt reports whether writes had stopped for a second at a time, and still did. A shorter gap may be chance.
func (r FaultRound) isStoppedAt(s float64) bool {
	return slices.ContainsFunc(r.Gaps(), func(p Pause) bool { return p.FromS+1 <= s && s < p.ToS })
}

// roundOf converts the clients' answers into a FaultRound. faultAfter is the time from the
// load's start to the fault.
func roundOf(h totals, faultAfter time.Duration) FaultRound {
	r := FaultRound{Refused: h.refused, Retries: h.retries, Timeline: slices.Clone(h.ticks[:max(len(h.ticks)-1, 0)])} // without the last tick, which is incomplete
	if len(h.errors) > 0 {
		r.Errors = maps.Clone(h.errors)
	}
	for i := range r.Timeline {
		r.Timeline[i].AtS -= faultAfter.Seconds()
	}
	r.Dip, r.DipS = dipOf(r.Timeline)
	return r
}

// dipOf returns by how much throughput dropped in the worst tick since the fault, and the number of
// seconds for which throughput was below 90 % of the level before the fault. To find that number,
// dipOf averages each tick with its neighbours, because single ticks vary by more than 10 %.
func dipOf(ticks []Tick) (dip, seconds float64) {
	from := slices.IndexFunc(ticks, func(t Tick) bool { return t.AtS+tickS > 0 })
	calm := int(calmBefore.Seconds() / tickS * 3 / 4) // leave out the beginning, when clients connect
	if from < calm {
		return 0, 0
	}
	before := make([]int64, 0, calm)
	for _, t := range ticks[from-calm : from] {
		before = append(before, t.Done)
	}
	slices.Sort(before)
	usual := float64(before[len(before)/2])
	if usual == 0 {
		return 0, 0
	}
	for i := from; i < len(ticks); i++ {
		dip = max(dip, 1-float64(ticks[i].Done)/usual)
		near := ticks[max(i-1, from):min(i+2, len(ticks))]
		sum := 0.0
		for _, t := range near {
			sum += float64(t.Done)
		}
		if sum/float64(len(near)) < 0.9*usual {
			seconds += tickS
		}
	}
	return dip, seconds
}
