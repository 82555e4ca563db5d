package bytesize

import "testing"

func TestParse(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "010": 10, "+7B": 7, " 64 MiB ": 64 << 20, "64\u00a0MiB": 64 << 20, "3kB": 3000, "500KB": 500_000, "1.001kb": 1001,
		"2gb": 2e9, "2G": 2e9, "2Gi": 2 << 30, "1.5GiB": 3 << 29, ".5k": 500, "1TiB": Max,
	} {
		if got, err := Parse(text); got != want || err != nil {
			t.Errorf("%q is %d, %v; expected %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "GB", "-1", "1,5GB", "1.024", "1.5B", "1.2.3M", "1 000", "1e3", "2Gbit", "0.0001k", "1.1TiB", "18446744073709551617"} {
		if got, err := Parse(text); err == nil {
			t.Errorf("%q is %d", text, got)
		}
	}
}

func TestFlag(t *testing.T) {
	for _, text := range []string{"1024", "01024", "1KiB"} {
		var n int
		if err := (Flag[int]{&n}).Set(text); n != 1024 || err != nil {
			t.Errorf("%q is %d, %v", text, n, err)
		}
	}
}
