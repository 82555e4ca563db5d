package health

import (
	"testing"
	"time"
)

func TestCorrection(t *testing.T) {
	const s, year = time.Second, 365 * 24 * time.Hour
	type others = []time.Duration
	for name, c := range map[string]struct {
		Clocks
		add    time.Duration
		agreed bool
	}{
		"a cluster of one":                     {Clocks{Nodes: 1, Agreed: new(-year)}, 0, false},
		"small differences":                    {Clocks{Others: others{s, 2 * s}, Nodes: 3}, 0, true},
		"this clock is ahead":                  {Clocks{Others: others{-year, -year}, Nodes: 3}, -year, true},
		"this clock is behind":                 {Clocks{Others: others{year, year}, Nodes: 3}, year, true},
		"another is ahead":                     {Clocks{Others: others{year, 0}, Nodes: 3}, 0, true},
		"another is behind":                    {Clocks{Others: others{-year, 0}, Nodes: 3}, 0, true},
		"all were set":                         {Clocks{Others: others{0, 0}, Nodes: 3, Agreed: new(-year)}, 0, true},
		"of two, the earlier":                  {Clocks{Others: others{-year}, Nodes: 3}, -year, false},
		"of two, not the later":                {Clocks{Others: others{year}, Nodes: 3}, 0, false},
		"of two, the one that was not set":     {Clocks{Others: others{-year}, Nodes: 3, Agreed: new(s)}, 0, false},
		"two wrong clocks of five":             {Clocks{Others: others{0, -year}, Nodes: 5}, -year, false},
		"two of five were set together":        {Clocks{Others: others{0}, Nodes: 5, Agreed: new(-year)}, -year, false},
		"a clock was set while nobody answers": {Clocks{Nodes: 3, Agreed: new(-year)}, -year, false},
	} {
		if add, agreed := c.Correction(); add != c.add || agreed != c.agreed {
			t.Errorf("%s: %v, %t; expected %v, %t", name, add, agreed, c.add, c.agreed)
		}
	}
}

func TestReadClock(t *testing.T) {
	for _, c := range []struct{ theirs, answered, ahead int64 }{{0, 9, 0}, {9, 9, 0}, {-1, 9, -1}, {11, 9, 2}, {100, 2, 98}, {-100, 2, -102}} {
		if got := ReadClock(time.Unix(c.theirs, 0), time.Unix(0, 0), time.Unix(c.answered, 0)); got != time.Duration(c.ahead)*time.Second {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

func TestSkew(t *testing.T) {
	for name, c := range map[string]struct {
		others []time.Duration
		ahead  time.Duration
		known  bool
	}{
		"alone":                  {nil, 0, false},
		"the other of two":       {[]time.Duration{-3}, -3, false},
		"another clock is wrong": {[]time.Duration{9, -1}, 0, true},
		"this clock is wrong":    {[]time.Duration{-9, -8}, -8, true},
		"two against two":        {[]time.Duration{9, 0, 9}, 9, true},
		"seen from the others":   {[]time.Duration{-9, 0, -9}, 0, true},
	} {
		if ahead, known := (Clocks{Others: c.others}).Skew(); ahead != c.ahead || known != c.known {
			t.Errorf("%s: %d, %v", name, ahead, known)
		}
	}
}
