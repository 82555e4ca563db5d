package budget

import (
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

func TestPlacementOfAState(t *testing.T) {
	for name, c := range map[string]struct {
		free, old, new int64
		standing       Standing
		want           Placement
	}{
		"two copies fit":                           {110, 100, 100, Superseded, Beside},
		"there are no old files":                   {5, 0, 100, Reproducible, Nowhere},
		"two copies would use up the reserve":      {109, 100, 100, Reproducible, InPlace},
		"the old files have indexes":               {50, 100, 10, Reproducible, InPlace},
		"the size is unknown":                      {50, 100, 0, Reproducible, InPlace},
		"a larger state fits once":                 {200, 100, 300, Reproducible, InPlace},
		"a larger state does not fit once":         {199, 100, 300, Reproducible, Nowhere},
		"useless files go whatever the estimate":   {199, 100, 300, Superseded, InPlace},
		"the last copy stays":                      {99, 100, 100, Irreplaceable, Nowhere},
		"the last copy costs the reserve":          {100, 100, 100, Irreplaceable, Beside},
		"an unknown size is tried beside the last": {1, 100, 0, Irreplaceable, Beside},
	} {
		r := Replacement{Disk: service.Room{Size: 1000, Free: c.free, Reserve: 20}, OldBytes: c.old, NewBytes: c.new, Old: c.standing}
		if got := r.Placement(); got != c.want {
			t.Errorf("%s: placement %d, want %d", name, got, c.want)
		}
	}
	if got := (Replacement{OldBytes: 100, NewBytes: 100, Old: Superseded}).Placement(); got != Beside {
		t.Errorf("a disk of unknown size: placement %d", got)
	}
}
