package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

// halfWorking has the faults under which gossip works and nodes can connect, and yet bytes do not arrive.
func halfWorking() []world.Kind {
	return []world.Kind{
		link("long packets vanish", 8, 2, 2*time.Second, 25*time.Second, anyOf(aLeader, aLeader, aNode, twoSides), loseLongPackets),
		{Kind: plan.Kind{Name: "old connections die", OneIn: 8, Most: 3}, Do: forgetConnections},
	}
}

func loseLongPackets(f *memnet.Fault, r *rand.Rand) string {
	f.MTU = plan.OneOf(r, 300, 900, 1400) // small too, because the clients' commands are
	how := fmt.Sprintf("packets of more than %d bytes vanish", f.MTU)
	if r.IntN(2) == 0 {
		how += oneWay(f, r)
	}
	return how
}

func forgetConnections(_ context.Context, w *world.World, r *rand.Rand) {
	f, links := anyOf(aNode, aLeader, twoSides, twoNodes)(w, r)
	w.Say("fault", "%s: a firewall forgets the connections of the peer port", links)
	for _, a := range f.From {
		for _, b := range f.To {
			w.Net.Forget(a, b, world.PeerPort)
		}
	}
}
