//go:build linux

package main

import (
	"math/rand/v2"
	"time"
)

// A link is one direction between two sites.
type link struct {
	delay   time.Duration
	jitter  time.Duration // the delay varies evenly by so much in both directions
	loss    float64       // the share of packets that are lost
	rate    float64       // bytes a second; 0 is no limit
	queue   time.Duration // how long a packet may wait for a limited link, if that is more than the default
	sizeMax int           // longer packets are lost; 0 is no limit

	free    time.Time // when a limited link has sent all that it has accepted
	carried int64     // bytes
}

// backlogMin is the least that the queue before a limited link holds. It holds a round trip if that is more.
const backlogMin = 20 * time.Millisecond

// accept returns when a packet arrives, or false if it is lost.
func (l *link) accept(now time.Time, size int) (due time.Time, ok bool) {
	if l.loss > 0 && rand.Float64() < l.loss || l.sizeMax > 0 && size > l.sizeMax {
		return due, false
	}
	if l.rate > 0 {
		backlog := max(0, l.free.Sub(now))
		if backlog > max(backlogMin, 2*l.delay, l.queue) {
			return due, false
		}
		l.free = now.Add(backlog + time.Duration(float64(size)/l.rate*float64(time.Second)))
		now = l.free
	}
	l.carried += int64(size)
	return now.Add(l.delay - l.jitter + rand.N(2*l.jitter+1)), true
}

// lateness counts packets by how much later than planned they arrived.
type lateness [2000]int64

const latenessStep = 10 * time.Microsecond

func (l *lateness) record(d time.Duration) { l[min(int(d/latenessStep), len(l)-1)]++ }

func (l *lateness) add(other *lateness) {
	for i, n := range other {
		l[i] += n
	}
}

func (l *lateness) at(quantile float64) time.Duration {
	var all, sum int64
	for _, n := range l {
		all += n
	}
	i := 0
	for ; float64(sum) < quantile*float64(all); i++ {
		sum += l[i]
	}
	return time.Duration(i) * latenessStep
}
