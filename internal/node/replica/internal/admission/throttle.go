package admission

import "time"

const (
	// workPerRest is how much longer a throttled machine works than it rests.
	workPerRest = 3
	// restMax keeps one long pause of the machine from being followed by another.
	restMax = 500 * time.Millisecond
)

// A throttle keeps a machine idle for a part of the time, so that an equally fast one can catch up with it.
// It has no effect on a machine that is idle enough anyway.
type throttle struct {
	on       bool
	restedAt instant // when the machine will have rested enough for its work so far
}

func (t *throttle) observe(began, ended instant) {
	if took := ended - began; t.on {
		t.restedAt = min(max(t.restedAt, began)+took+took/workPerRest, ended+restMax)
	}
}

// limit lets nothing start while more rest is due than a short burst causes.
func (t *throttle) limit(now instant, f forecast) forecast {
	rest := t.restedAt - now
	if rest > 0 { // the waiting requests will start together, and be answered together
		f.idle, f.latency = false, f.latency+backlogTarget
	}
	if rest > backlogTarget {
		f.room, f.spare = 0, 0
	}
	return f
}
