package bench

import "testing"

func TestSpread(t *testing.T) {
	s := spreadOf([]float64{1.05, 0.9, 1})
	if s != (spread{0.9, 1, 1.05}) {
		t.Errorf("got %v", s)
	}
	if got := s.String(); got != "1.00 (0.90 to 1.05)" {
		t.Errorf("got %q", got)
	}
	if got := spreadOf([]float64{1.11, 0.9, 1}).String(); got != "1.00 (0.90 to 1.11) too noisy" {
		t.Errorf("got %q", got)
	}
}

func TestRatiosUsePairedRounds(t *testing.T) {
	// The computer becomes half as fast after the first round. The ratios within the pairs
	// must not change.
	own := []round{{rate: 100}, {rate: 50}, {rate: 50}}
	paired := []round{{rate: 200}, {rate: 100}, {rate: 100}}
	if got := cellOf(own, paired).ratio; got != (spread{0.5, 0.5, 0.5}) {
		t.Errorf("got %v", got)
	}
}

func TestRoundCountsAStalledTurn(t *testing.T) {
	// The second turn takes three seconds instead of one.
	if got := joinTurns([]round{{ops: 300, rate: 300}, {ops: 300, rate: 100}}); got.ops != 600 || got.rate != 150 {
		t.Errorf("got %+v", got)
	}
}
