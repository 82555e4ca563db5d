package resources

import (
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

func TestHowManyStatesFitOnANode(t *testing.T) {
	for _, c := range []struct {
		durability string
		inMemory   bool
		want       int
	}{{"disk", true, 2}, {"disk", false, 2}, {"memory", true, 5}} {
		node := service.NodeInfo{
			Memory: service.Room{Size: 1000, Free: 600, Reserve: 100},
			Space:  service.Room{Size: 1000, Free: 900, Reserve: 100},
		}
		need, fit := NeedOf(service.GroupSpec{Durability: c.durability}, 100, c.inMemory), 0
		for ; need.Unmet(node) == "" && fit < 10; fit++ {
			node = need.TakenFrom(node)
		}
		if fit != c.want {
			t.Errorf("%+v: %d fit", c, fit)
		}
	}
}
