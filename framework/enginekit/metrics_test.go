package enginekit_test

import (
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/enginekit"
	"github.com/prometheus/client_golang/prometheus"
)

// TestRegisterMetrics: two groups register the same metrics with different labels. The
// metrics of one group can be removed without those of the other.
func TestRegisterMetrics(t *testing.T) {
	reg := prometheus.NewRegistry()
	names := func() (out []string) {
		families, err := reg.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			for range f.Metric {
				out = append(out, f.GetName())
			}
		}
		return out
	}
	register := func(group byte) (func(), error) {
		c := engine.Config{Metrics: reg, Group: engine.GroupIdentity{ID: engine.UUID{group}}}
		return enginekit.RegisterMetrics(&c, "mine", func() engine.Status { return engine.Status{} },
			enginekit.Counter("syncs_total", "", nil, func() uint64 { return 1 }))
	}
	one, err := register(1)
	if err != nil {
		t.Fatal(err)
	}
	alone := names()
	if !slices.Equal(alone, []string{"diarchy_mine_syncs_total"}) {
		t.Errorf("the metrics are %v", alone)
	}
	if _, err := register(1); err == nil {
		t.Error("a group was registered twice")
	}
	if _, err := register(2); err != nil || len(names()) != 2*len(alone) {
		t.Errorf("with a second group the metrics are %v, err %v", names(), err)
	}
	if one(); !slices.Equal(names(), alone) {
		t.Errorf("without the first group the metrics are %v", names())
	}
}
