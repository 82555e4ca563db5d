package journal

import (
	"strings"
	"testing"
)

func TestLimitsOfTheConfiguration(t *testing.T) {
	for _, x := range []struct {
		field       string
		set         func(*Config, int64)
		least, most int64
	}{
		{"PipelineMax", func(c *Config, n int64) { c.PipelineMax = int(n) }, 1, 4000},
		{"BatchBytesMax", func(c *Config, n int64) { c.BatchBytesMax = int(n) }, 1, 256 << 20},
		{"SegmentBytes", func(c *Config, n int64) { c.SegmentBytes = n }, 0, 4 << 30},
	} {
		for n, want := range map[int64]bool{x.least - 1: false, x.least: true, x.most: true, x.most + 1: false} {
			c := smallConfig()
			x.set(&c, n)
			if err := c.check(); (err == nil) != want {
				t.Errorf("%s %d: %v", x.field, n, err)
			}
		}
	}
	c := smallConfig()
	c.Node = strings.Repeat("n", 1024)
	if err := FormatPlain(c, nil); err != nil {
		t.Fatal(err)
	}
	c.Node += "n"
	if _, _, err := Open(c); err == nil || !strings.Contains(err.Error(), "Node is longer") {
		t.Errorf("a name that is too long: %v", err)
	}
}
