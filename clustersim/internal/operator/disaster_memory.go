package operator

import (
	"bytes"
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/clustersim/internal/ledger"
	"github.com/diarchy/diarchy/clustersim/internal/plan"
)

// inMemory is the name of the group with durability = "memory". Crashes of half its replicas are
// beyond its fault model. It must then stop and say so: it may not go on without commands.
const inMemory = "cache"

const (
	memoryCreated = "a group in memory is created"
	memoryLost    = "a group in memory says that it is lost"
)

func (o *Operator) createInMemory(ctx context.Context, r *rand.Rand) {
	if n := len(o.nodes()); n >= 3 && slices.ContainsFunc(o.w.Engines, func(e plan.Engine) bool { return e.Name == "vsr" }) {
		o.count(memoryCreated, o.finish(ctx, r, commandf(func(ctx context.Context, cl *client.Client) error {
			return o.createCache(ctx, cl, min(n, plan.OneOf(r, 3, 3, 5)))
		}, "group create %s --engine vsr --durability memory", inMemory)))
	}
}

func (o *Operator) createCache(ctx context.Context, cl *client.Client, replicas int) error {
	o.w.Ledger.Expect(ledger.Create, inMemory)
	_, err := cl.CreateGroup(ctx, &pb.GroupSpec{Name: inMemory, Engine: "vsr", Machine: ledger.OldMachine, Replicas: int64(replicas), Durability: "memory"})
	return err
}

// renewInMemory follows docs/runbooks/memory-group-lost.md.
func (m *mending) renewInMemory() {
	for _, s := range m.seen {
		if leaderOf(s) != nil || time.Since(m.began) < outage || !strings.Contains(strings.Join(s.GetProblems(), " "), "group snapshot save --stale") {
			continue
		}
		running := slices.DeleteFunc(slices.Clone(s.GetReplicas()), func(r *pb.ReplicaStatus) bool { return !r.GetReachable() || m.w.Computer(r.GetName()) == nil })
		if len(running) == 0 {
			continue
		}
		m.w.Count(memoryLost)
		best := slices.MaxFunc(running, func(a, b *pb.ReplicaStatus) int { return cmp.Compare(a.GetNumber(), b.GetNumber()) })
		_ = m.attempt(commandf(func(ctx context.Context, cl *client.Client) error {
			survivor := m.clientOf(m.w.Computer(best.GetName()))
			defer survivor.Close()
			var file bytes.Buffer
			_, unsaved := survivor.Group(inMemory).SaveStaleSnapshot(ctx, &file)
			m.w.Ledger.Expect(ledger.Destroy, inMemory)
			if err := cl.DestroyGroup(ctx, inMemory, inMemory); err != nil {
				return err
			}
			if err := m.createCache(ctx, cl, min(3, len(m.nodes()))); err != nil || unsaved != nil {
				return err
			}
			m.w.Ledger.Expect(ledger.Restore, inMemory)
			_, err := cl.Group(inMemory).Restore(ctx, &file, client.RestoreOptions{AcceptLoss: true})
			return err
		}, "group snapshot save %s --stale --addr %s; destroy; create; restore", inMemory, best.GetName()))
	}
}
