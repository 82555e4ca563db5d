package vsr

import "testing"

func TestRoundTripIsTimedOneHeartbeatAtATime(t *testing.T) {
	var trip roundTrip
	trip.answered(0, 50) // a backup that wakes answers without a number
	if trip.ticks != 0 {
		t.Errorf("%d ticks without a heartbeat", trip.ticks)
	}
	for i, ticks := range []uint64{3, 2} {
		seq, now := uint64(i+1), uint64(100*i+100)
		trip.sent(seq, now)
		if trip.answered(seq, now+ticks); trip.ticks != ticks {
			t.Errorf("heartbeat %d took %d ticks, want %d", seq, trip.ticks, ticks)
		}
	}
}

func TestWhichRoundTripsAreTold(t *testing.T) {
	for _, row := range []struct{ loss, ticks, want uint64 }{{0, 1, 0}, {0, 2, 2}, {60, 0, 1}} {
		r := &Replica{cfg: Config{LossTicks: int(row.loss)}}
		if got := r.toldRoundTrip(&peer{roundTrip: roundTrip{ticks: row.ticks}}); got != row.want {
			t.Errorf("%+v: told %d", row, got)
		}
	}
}

func TestOnlyADoubtedCandidateGetsNoPatience(t *testing.T) {
	r := idleReplica(t, 3)
	r.cfg.LossTicks = 60
	r.enterView(1)
	patient := r.candidateTicks()
	if r.Doubt(2); patient-r.candidateTicks() != 60 {
		t.Errorf("it waits for %d ticks, and after a doubt for %d", patient, r.candidateTicks())
	}
}
