package catalogue

import (
	"testing"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
)

func TestQuota(t *testing.T) {
	f := newFeed(t)
	create := func(name string, id int) *Group {
		f.ok(Command{Op: OpCreate, ID: fixedUUID(id), Spec: &service.GroupSpec{Name: name, Replicas: 1, Quota: 100}, Nodes: allNodes(3)})
		return f.c.state.Load().groupNamed(name)
	}
	if g := create("early", 40); g.Quota != 0 || f.do(Command{Op: OpQuota, ID: g.ID, Quota: 5}, nil) == nil {
		t.Fatal("a quota was stored before its feature level")
	}
	f.ok(Command{Op: OpRaise, Level: level.Quotas, Nodes: allNodes(3)})
	id := create("orders", 41).ID
	var at uint64
	for _, step := range []struct {
		Command
		want int64
	}{
		{Command{Quota: 200}, 200},
		{Command{Quota: 0}, 0},
		{Command{Quota: 300, QuotaAt: 1}, 0}, // from a leader that is behind
		{Command{Quota: 400, QuotaAt: 1000}, 400},
		{Command{Quota: 500}, 500},
	} {
		step.Op, step.ID = OpQuota, id
		f.ok(step.Command)
		g := f.c.state.Load().group(id)
		if isStale := step.QuotaAt == 1; g.Quota != step.want || g.OriginalQuota() != 100 || (g.QuotaAt > at) == isStale {
			t.Fatalf("after %+v at %d: %+v", step, at, g.GroupInfo)
		}
		at = g.QuotaAt
	}
	if create("orders", 42).Quota != 500 {
		t.Error("a repeated creation has changed the quota")
	}
	for _, c := range []Command{{Op: OpQuota, ID: id, Quota: -1}, {Op: OpQuota, ID: f.c.state.Load().groupNamed(service.SystemGroup).ID, Quota: 1}} {
		if f.do(c, nil) == nil {
			t.Errorf("%+v was accepted", c)
		}
	}
}
