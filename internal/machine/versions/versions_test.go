package versions

import "testing"

func TestReads(t *testing.T) {
	for _, c := range []struct {
		machine, wrote string
		want           bool
	}{
		{"1", "1", true}, {"", "", true}, {"blue", "blue", true}, {"20270105", "20270104", true},
		{"2", "1", true}, {"10", "9", true}, {"v1.10.0", "1.9.3", true}, {"1.0.0", "1.0.0-rc1", true}, {"blue", "", true},
		{"1", "2", false}, {"9", "10", false}, {"1.9.3", "v1.10.0", false}, {"", "1", false},
		{"green", "blue", false}, {"2", "blue", false}, {"blue", "1", false}, {"1.0.0+b", "1.0.0+a", false},
	} {
		if got := Reads(c.machine, c.wrote); got != c.want {
			t.Errorf("version %q reads %q: %v", c.machine, c.wrote, got)
		}
	}
}

// TestReadsOnlyEarlier has pairs that Semantic Versioning orders the other way, and their neighbors.
func TestReadsOnlyEarlier(t *testing.T) {
	for _, c := range [][2]string{
		{"1.0.0-rc10", "1.0.0-rc9"}, {"1.0.0-rc10", "1.0.0-rc09"}, {"2.0.0", "1.0.0-a01"},
		{"v1.2.0-4-g3f0c2a9", "v1.2.0"}, {"v1.2.0-10-g3f0c2a9", "v1.2.0-9-g9f0c2a9-dirty"},
		{"v1.2.1", "v1.2.0-4-g3f0c2a9"}, {"v1.2.0", "v1.2.0-rc1-4-g3f0c2a9"},
		{"2.0.0rc1", "1.9.0"}, {"2.0.0", "2.0.0rc1"}, {"2.0rc10", "2.0b3"},
	} {
		if later, earlier := c[0], c[1]; !Reads(later, earlier) || Reads(earlier, later) {
			t.Errorf("%q does not follow %q", later, earlier)
		}
	}
	if a, b := "v1.2.0-4-g3f0c2a9", "v1.2.0-4-g9f0c2a9"; Reads(a, b) || Reads(b, a) {
		t.Error("two branches have an order")
	}
}

func TestIsDowngrade(t *testing.T) {
	for _, c := range [][2]string{
		{"2", "1"}, {"10", "9"}, {"v1.10.0", "1.9.3"}, {"1.1", "1"}, {"1.0.0", "1.0.0-rc1"}, {"1.0.4712", "1.0.4711"},
		{"2.0.0+3f0c2a9", "1.0.0+20270104"}, {"12028", "12027"}, {"v1.0.0-rc10", "1.0.0-rc9"}, {"1.0.0-rc1", "1.0.0-beta12"},
		{"2.0.0", "2.0.0rc1"}, {"2.0.0rc1", "1.9"}, {"2.0rc10", "2.0.0-rc9"}, {"2.0b1", "2.0a7"}, {"2.0.0b2", "2.0.0-beta.1"}, {"2", "2.0.0.beta1+x"},
		{"1.0.0-rc02", "1.0.0-rc01"},
	} {
		if newer, older := c[0], c[1]; !IsDowngrade(newer, older) || IsDowngrade(older, newer) {
			t.Errorf("%q is not newer than %q", newer, older)
		}
	}
	for _, c := range [][2]string{
		{"1", "1"}, {"1", "v1.0.0"}, {"1", ""}, {"blue", "green"}, {"2", "blue"}, {"1.0.0+b", "1.0.0+a"},
		{"9f0c2a9", "3f0c2a9"}, {"9071523", "4071523"}, {"4071523", "2"}, {"1.0.0-9f0c2a9", "1.0.0-3f0c2a9"},
		{"v1.2.0", "v1.2.0-3-g3f0c2a9"}, {"v1.2.0-9-g3f0c2a9", "v1.2.0-10-g9f0c2a9"}, // git describe
		{"2027-01-05", "2027-01-04"}, {"20270105", "20270104"}, {"270105", "270104"}, {"2027.1.5", "2027.1.4"},
		{"31.12.2026", "4.1.2027"}, {"v2027.1", "3"}, {"1.0.0-2027-01-05", "1.0.0"},
		{"2.0.0rc1", "2.0.0-rc1"}, {"12a4", "13"}, {"1.0.2a", "1.0.2"}, {"2.0.0.post1", "2.0.0"}, {"2027.1rc1", "2027.1"},
	} {
		if IsDowngrade(c[0], c[1]) || IsDowngrade(c[1], c[0]) {
			t.Errorf("%q and %q have an order", c[0], c[1])
		}
	}
}
