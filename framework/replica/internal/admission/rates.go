package admission

import (
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// A valve is overloaded if it has rejected requests in overloadedSeconds of the last ratedSeconds.
const ratedSeconds, overloadedSeconds = 5, 2

// rates counts the requests of the present second and of those before it.
type rates [ratedSeconds + 1]tally

type tally struct{ second, started, rejected int }

func (r *rates) add(now instant, started, rejected int) {
	second := int(now / time.Second)
	t := &r[second%len(r)]
	if t.second != second {
		*t = tally{second: second}
	}
	t.started += started
	t.rejected += rejected
}

// overload returns the rates in the seconds with rejections, or zero. A machine that takes nothing at all has another problem.
func (r *rates) overload(now instant) service.Rates {
	var seconds, started, rejected float64
	for _, t := range r {
		if age := int(now/time.Second) - t.second; 0 < age && age <= ratedSeconds && t.rejected > 0 {
			seconds, started, rejected = seconds+1, started+float64(t.started), rejected+float64(t.rejected)
		}
	}
	if seconds < overloadedSeconds || started == 0 {
		return service.Rates{}
	}
	return service.Rates{Offered: (started + rejected) / seconds, Served: started / seconds}
}
