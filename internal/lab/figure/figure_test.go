package figure

import (
	"math"
	"testing"
)

func TestFormat(t *testing.T) {
	for _, c := range []struct{ got, want string }{
		{Whole(0), "0"}, {Whole(999), "999"}, {Whole(1000), "1,000"}, {Whole(-1234567), "−1,234,567"},
		{Short(41234), "41,200"}, {Short(99960), "100,000"}, {Short(7.26), "7.3"}, {Short(0.0849), "0.085"},
		{Short(99.6), "100"}, {Short(0), "0"}, {Short(math.Inf(1)), "?"}, {Short(math.NaN()), "?"},
		{Times(1.04), "1.04"}, {Times(0.97), "0.97"}, {Times(2.13), "2.1"}, {Times(1.3), "1.3"},
		{Micros(412), "412 µs"}, {Micros(999.7), "1.0 ms"}, {Micros(8400), "8.4 ms"}, {Micros(1.23e6), "1.2 s"},
		{Seconds(0.31), "0.31 s"}, {Seconds(0.02), "20 ms"}, {Bytes(512), "512 B"}, {Bytes(3 << 20), "3.0 MiB"},
		{Percent(0.925), "92 %"}, {Percent(0.013), "1.3 %"}, {Percent(0), "0 %"},
		{List(nil), ""}, {List([]string{"a"}), "a"}, {List([]string{"a", "b", "c"}), "a, b and c"},
	} {
		if c.got != c.want {
			t.Errorf("got %q, want %q", c.got, c.want)
		}
	}
}
