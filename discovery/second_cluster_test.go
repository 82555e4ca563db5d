package discovery

import (
	"fmt"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
)

func TestSecondCluster(t *testing.T) {
	for name, keys := range map[string][][]byte{"one key": {make([]byte, 32)}, "no key": nil} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := func(cluster byte, c Config) *Pool {
				c.Cluster, c.Keys = engine.UUID{cluster}, keys
				return start(t, c)
			}
			reports := func(p *Pool, want ...string) {
				t.Helper()
				shows(t, fmt.Sprint(p.cfg.Name, " reports ", want), func() (bool, string) {
					got := p.SecondCluster()
					return slices.Equal(got, want), fmt.Sprint(got)
				})
			}
			a := in(1, patient("n1"))
			b := in(2, patient("n2", a))
			reports(b, a.gossipAddr())
			shows(t, "n1 has refused n2", func() (bool, string) { return figure(t, a.metrics.refused[refusedCluster]) > 0, view(a) })
			if keys != nil {
				reports(a, b.gossipAddr())
			} else if got := a.SecondCluster(); got != nil {
				t.Errorf("a node that only has n1's address counts as a second cluster: %v", got)
			}
			a.Close()
			reports(b)
		})
	}
}
