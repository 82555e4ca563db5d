package compare

import (
	"fmt"

	"github.com/diarchy/diarchy/internal/lab/figure"
)

// brief describes a round in one line.
func (r *Round) brief() string {
	text := fmt.Sprintf("%s op/s, p50 %s, p99 %s", figure.Short(r.PerSecond), figure.Micros(r.Latency.P50us), figure.Micros(r.Latency.P99us))
	return text + r.Verdict.warning()
}

func (r *FaultRound) brief() string {
	text := "no write was acknowledged after the fault"
	if r.FirstWriteS >= 0 {
		text = "next write after " + figure.Seconds(r.FirstWriteS)
	}
	if len(r.Pauses) > 0 {
		text = "no writes for " + figure.Seconds(r.FirstWriteS)
	}
	if r.Outlasted {
		text += ", until the fault was ended"
	}
	return text + r.Verdict.warning()
}

// warning returns a warning to print beside a figure, or "" if the verdict is good.
func (v Verdict) warning() string {
	switch {
	case v.Broken():
		return "; BROKEN: " + v.Why
	case !v.Good() && v.Checked > 0: // if nothing was checked, only the summary at the end says so
		return "; not fully checked: " + v.Why
	}
	return ""
}
