package hunt

import (
	"strings"
	"testing"

	"github.com/diarchy/diarchy/clustersim/internal/plan"
	"github.com/diarchy/diarchy/clustersim/internal/trace"
)

func TestDiagramIsOfARunThatFailsTheSameCheck(t *testing.T) {
	failure := outcome{check: "c", lines: []trace.Line{{Kind: trace.State}}}
	scenes := []trace.Line{{Kind: trace.Scene, Who: "g1", Text: "{}"}, {Kind: trace.Scene, Who: "g10", Text: "{}"}}
	got := withDiagram(failure, func(p plan.Plan) (outcome, bool) {
		return outcome{plan: p, check: []string{"", "other", "c"}[p.Schedule], wrong: "group g10: it is wrong", lines: scenes}, true
	})
	if svg := got.diagram(); !got.plan.Traced || got.plan.Schedule != 2 || !strings.Contains(svg, "group g10,") || strings.Contains(svg, "group g1,") {
		t.Errorf("plan %+v, diagram %s", got.plan, svg)
	}
	got = withDiagram(failure, func(p plan.Plan) (outcome, bool) { return outcome{plan: p}, true })
	if got.check != "c" || got.plan.Traced || got.diagram() != "" {
		t.Errorf("a failure that does not come again became %+v", got)
	}
}
