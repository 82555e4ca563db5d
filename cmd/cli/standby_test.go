package cli

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

func TestSwitchToASiteIsIdempotent(t *testing.T) {
	zones := []service.ZoneHealth{{Name: "east"}, {Name: "west-a", Site: "standby"}, {Name: "west-b", Site: "standby"}, {Name: "old", Site: "out"}}
	for _, c := range []struct {
		to            string
		moving        int
		needed, fails bool
	}{
		{to: "", needed: true},
		{to: "", moving: 1},
		{to: "west-b", needed: true},
		{to: "west-a west-b", moving: 1, needed: true},
		{to: "east"},
		{to: "east", moving: 1},
		{to: "east west-a", fails: true},
		{to: "west", fails: true},
		{to: "old", fails: true},
	} {
		h := service.ClusterHealth{Zones: zones, Standby: &service.StandbyHealth{Zones: []string{"west-a", "west-b"}, Moving: c.moving}}
		if needed, err := needsSiteSwitch(h, strings.Fields(c.to)); needed != c.needed || (err != nil) != c.fails {
			t.Errorf("%+v: got %v, %v", c, needed, err)
		}
	}
}
