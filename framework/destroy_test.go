package framework_test

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// noHandOverFails fails its test at a log line about a leader that has waited in vain for a successor.
type noHandOverFails struct{ t *testing.T }

func (w noHandOverFails) Write(line []byte) (int, error) {
	if s := string(line); strings.Contains(s, "not handed over") && strings.Contains(s, "group=notes") {
		w.t.Error(s)
	}
	return len(line), nil
}

// The node would start no other replica while it waits.
func TestTheLeaderOfADestroyedGroupWaitsForNoSuccessor_extended(t *testing.T) {
	onBothEngines(t, func(t *testing.T, driver engine.Driver) {
		r := newRig(t, driver)
		r.log = slog.New(slog.NewTextHandler(noHandOverFails{t}, nil))
		nodes := r.form(3)
		for i := range 10 { // in some, the followers learn of the end before the leader
			group := fmt.Sprint("notes", i)
			r.create(nodes[0], group, 3)
			hosts(t, r, nodes, group)
			r.must(nodes[0].DestroyGroup(r.ctx(time.Minute), group, group))
			r.eventually("the replicas are gone", func() bool {
				return !slices.ContainsFunc(nodes, func(n *rigNode) bool { return slices.Contains(n.Self().Groups, group) })
			})
		}
	})
}
