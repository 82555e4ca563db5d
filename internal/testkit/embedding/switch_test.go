package embedding

import (
	"testing"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/vsrengine"
)

// The program still names the first engine when it opens the group again.
func TestSwitchToAnEngineOfTheProgram(t *testing.T) {
	c := config(t.TempDir(), "n1", 1)
	c.Engines = map[string]engine.Driver{"mine": vsrengine.Driver()}
	n, ctx := open(t, c), within(t)
	spec := diarchy.GroupSpec{Name: "tally", Engine: "raft"}
	g, err := diarchy.OpenGroup[string, int](ctx, n, spec)
	if err == nil {
		_, err = g.Propose(ctx, "a")
	}
	if err != nil {
		t.Fatal(err)
	}
	eventually.True(t, "nothing stands in the way", func() bool {
		rep, err := g.SwitchEngine(ctx, diarchy.SwitchOptions{Engine: "mine", DryRun: true})
		return err == nil && len(rep.Obstacles) == 0
	})
	rep, err := g.SwitchEngine(ctx, diarchy.SwitchOptions{Engine: "mine", Options: map[string]string{"pipeline": "4"}, Wait: true})
	if err != nil || !rep.Finished || rep.To.Engine != "mine" {
		t.Fatalf("%+v, %v", rep, err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if g, err = diarchy.OpenGroup[string, int](ctx, open(t, c), spec); err != nil {
		t.Fatal(err)
	}
	if times, err := g.Propose(ctx, "a"); err != nil || times != 2 {
		t.Errorf("after the switch and a restart: %d, %v", times, err)
	}
}
