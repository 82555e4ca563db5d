package bounds

import (
	"context"
	"fmt"
	"path"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/node/replica"
)

// otherEras finds a replica that is not in the catalogue's era and in no other, or has the directory of another.
func otherEras(n *node, _ *look) string {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	groups, _ := n.Agent().Node().Groups(ctx)
	for _, g := range groups {
		s, runs := n.Computer.Replica(g.Name)
		if !runs {
			continue
		}
		if g.Switch != nil || s.Era.ID != g.Era.ID || s.Era.Next != 0 || s.Era.Anchored != (g.Era.Number > 0) {
			return fmt.Sprintf("a replica of %s at %+v, and the catalogue has the era %+v and the switch %+v", g.Name, s.Era, g.Era, g.Switch)
		}
		dir := path.Join(world.DataDir, "groups", g.ID.String(), "replica")
		for _, e := range n.list(dir) {
			if found := path.Join(dir, e.Name()); replica.IsEraDir(found) && found != replica.EraDir(dir, g.Era.ID) {
				return fmt.Sprintf("the directory %s, and %s is in the era %+v", found, g.Name, g.Era)
			}
		}
	}
	return ""
}
