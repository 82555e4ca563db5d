//go:build unix

package agent

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestNodeServesWhileItsLogReaderHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &pipe{}
		resume := p.hang()
		defer resume()
		a, _ := aloneWithLog(t, "", p) // the cluster forms and creates its group without a line being read
		for range 5 {
			a.Logger().Info(strings.Repeat("x", 1<<20))
		}
		eventually.True(t, "status reports the dropped lines", func() bool {
			h, _ := a.Node().ClusterHealth(t.Context())
			return slices.ContainsFunc(h.Problems, func(p service.Problem) bool {
				return p.Name == "log-drops" && p.Command == "diarchy explain log-drops"
			})
		})
		resume()
		synctest.Wait()
		if log := p.String(); !strings.Contains(log, "starting the node") || !strings.Contains(log, `too slow" lines=`) {
			t.Errorf("the log lacks its first line, or the number of dropped ones:\n%s", strings.ReplaceAll(log, "xx", ""))
		}
	})
}
