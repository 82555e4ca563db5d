package operator

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/world"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/testkit/memnet"
)

const (
	// NoWayBack is the check that a client which the new site has served is never served by the old one.
	NoWayBack = "no client returns to the old site"

	oldSiteRefuses = "the old site refuses a client of the new one"
)

// useBothSites starts clients that have the addresses of all nodes. The result stops them.
func (o *Operator) useBothSites(r *rand.Rand, groups []string) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for i, group := range groups[:min(len(groups), 2)] {
		own := plan.Rand(r.Uint64(), "both sites")
		clients.Go(func() { o.roam(ctx, own, fmt.Sprint("roaming", i), group) })
	}
	return func() { cancel(); clients.Wait() }
}

// roam reads and writes, and can reach only one zone each time.
func (o *Operator) roam(ctx context.Context, r *rand.Rand, host, group string) {
	cl := o.w.NewClient(host, client.Config{OnRetry: func(e *client.Error) {
		if e.Code == pb.CodeSuperseded {
			o.w.Count(oldSiteRefuses)
		}
	}}, o.nodes()...)
	defer cl.Close()
	var seen uint32
	for i := 0; world.Sleep(ctx, 200*time.Millisecond); i++ {
		zones := o.zones()
		r.Shuffle(len(zones), func(i, j int) { zones[i], zones[j] = zones[j], zones[i] })
		heal := o.w.Net.Inject(memnet.Fault{From: []string{host}, To: o.sideOf(zones[1:]).hosts(), Cut: true})
		token, err := readOrWrite(ctx, r, cl.Group(group), fmt.Sprint("operator/", host, "/", i))
		if heal(); err != nil {
			continue
		}
		now := o.w.Ledger.Identity(token.History).Incarnation
		if now < seen {
			o.w.Fail(NoWayBack, "%s was served by incarnation %d of %s, and then by %d", host, seen, group, now)
		}
		seen = now
	}
}

func readOrWrite(ctx context.Context, r *rand.Rand, g *client.Group, key string) (client.Token, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if r.IntN(2) == 0 {
		answer, err := g.Query(ctx, kv.GetQuery(key), client.ReadOptions{})
		return answer.Token, err
	}
	receipt, err := g.ProposeWithoutSession(ctx, kv.Delete(key))
	return receipt.Token, err
}
