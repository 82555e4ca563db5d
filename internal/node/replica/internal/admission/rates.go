package admission

import (
	"cmp"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// A valve is overloaded if it has rejected requests in rejectingSeconds of the last ratedSeconds. It is also if it has
// started requests after longWait in waitingSeconds of them: callers with long timeouts are rejected late, or never.
const (
	ratedSeconds, rejectingSeconds, waitingSeconds = 5, 2, 4

	longWait = time.Second
)

// rates counts the requests of the present second and of those before it.
type rates [ratedSeconds + 1]tally

type tally struct {
	second, started, rejected int
	wait                      time.Duration // the longest of a started request
}

func (r *rates) add(now instant, started, rejected int, wait time.Duration) {
	second := int(now / time.Second)
	t := &r[second%len(r)]
	if t.second != second {
		*t = tally{second: second}
	}
	t.started += started
	t.rejected += rejected
	t.wait = max(t.wait, wait)
}

// after returns the counts of the seconds that began after an instant.
func (r *rates) after(from instant) (later rates) {
	for i, t := range r {
		if instant(t.second)*time.Second >= from {
			later[i] = t
		}
	}
	return later
}

// overload returns the rates in the overloaded seconds, or zero.
func (r *rates) overload(now instant) service.Rates {
	return cmp.Or(
		r.during(now, rejectingSeconds, func(t tally) bool { return t.rejected > 0 }),
		r.during(now, waitingSeconds, func(t tally) bool { return t.wait >= longWait }))
}

// during returns the rates in the matching seconds, if there are enough. A machine that takes nothing at all has another problem.
func (r *rates) during(now instant, secondsMin float64, matches func(tally) bool) service.Rates {
	var seconds, started, rejected float64
	var wait time.Duration
	for _, t := range r {
		if age := int(now/time.Second) - t.second; 0 < age && age <= ratedSeconds && matches(t) {
			seconds, started, rejected = seconds+1, started+float64(t.started), rejected+float64(t.rejected)
			wait = max(wait, t.wait)
		}
	}
	if seconds < secondsMin || started == 0 {
		return service.Rates{}
	}
	return service.Rates{Offered: (started + rejected) / seconds, Served: started / seconds, Wait: wait}
}
