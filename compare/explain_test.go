package compare

import (
	"context"
	"slices"
	"sync"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/vsrengine"
)

func TestOnlyUnmeasuredClustersAreTraced_extended(t *testing.T) {
	var isTraced []bool // for each replica of the group under test, in the order of their starts
	var mu sync.Mutex
	watched, mute := vsrengine.Driver(), vsrengine.Driver()
	start := watched.New
	watched.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		mu.Lock()
		defer mu.Unlock()
		if c.Group.Name == groupName {
			isTraced = append(isTraced, c.Trace != nil)
		}
		return start(ctx, c)
	}
	mute.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		c.Trace = nil
		return start(ctx, c)
	}
	r, err := Run(t.Context(), Config{
		Explain: true, Loads: []Offered{{Clients: 2}}, Work: Work{Repeats: 1, RoundS: 0.2}, Dir: t.TempDir(),
		Contestants: []Contestant{InProcess{Name: "vsr", Driver: watched}.Contestant(), InProcess{Name: "mute", Driver: mute}.Contestant()},
	})
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(isTraced, []bool{false, false, false, true, true, true}) {
		t.Errorf("traced replicas: %v", isTraced)
	}
	if e := r.Explanations[0]; e.Missing != "" || e.Write == nil || e.Read == nil || len(e.Loads) != 1 || e.Loads[0].Total().PayloadBytes == 0 {
		t.Errorf("%+v", e)
	}
	if e := r.Explanations[1]; e.Missing != "the engine reports no trace" || e.Write != nil {
		t.Errorf("%+v", e)
	}
}
