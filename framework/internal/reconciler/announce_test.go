package reconciler

import (
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

func TestUpgradeThatAGroupLacks(t *testing.T) {
	listed := &catalogue.Group{}
	listed.Machine, listed.UpgradedAt = "v2", 20
	for name, c := range map[string]struct {
		machine service.MachineStatus
		lacks   bool
	}{
		"the same":                     {service.MachineStatus{Machine: "v2", UpgradedAt: 20}, false},
		"a later one":                  {service.MachineStatus{Machine: "v3", UpgradedAt: 30}, false},
		"an earlier one":               {service.MachineStatus{Machine: "v1", UpgradedAt: 10}, true},
		"another at the same position": {service.MachineStatus{Machine: "v3", UpgradedAt: 20}, true},
	} {
		if got := lacksUpgrade(c.machine, listed); got != c.lacks {
			t.Errorf("%s: got %t", name, got)
		}
	}
	if lacksUpgrade(service.MachineStatus{Machine: "v1"}, &catalogue.Group{}) {
		t.Error("a group that was never upgraded lacks an upgrade")
	}
}
