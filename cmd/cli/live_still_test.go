//go:build unix

package cli

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/node/page"
)

// moody is a cluster of 30 groups, the last of which has problems when the test says so.
type moody struct {
	page.Source
	ill atomic.Bool
}

func (*moody) Nodes(context.Context) ([]service.NodeInfo, error) {
	return []service.NodeInfo{{Name: "n1", Status: "alive"}}, nil
}

func (m *moody) GroupStatus(context.Context, string) (s service.GroupStatus, _ error) {
	s.Replicas = []service.ReplicaStatus{{Node: "n1", Reachable: true, Applied: 9, Condition: service.Fit}}
	if m.ill.Load() {
		s.Replicas[0].Condition = service.MachineDown
		for range 9 {
			s.Health.Problems = append(s.Health.Problems, service.Problem{Text: fmt.Sprintf("%0200d", 1), Command: "diarchy status"})
		}
	}
	return s, nil
}

func (m *moody) ClusterHealth(ctx context.Context) (h service.ClusterHealth, _ error) {
	for i := range 30 {
		h.Groups = append(h.Groups, service.GroupSummary{Name: fmt.Sprintf("g%02d", i)})
	}
	s, err := m.GroupStatus(ctx, "")
	h.Groups[29].Health, h.Problems = s.Health, s.Health.Problems
	return h, err
}

func (*moody) State(context.Context, string, service.StateQuery) (service.State, error) {
	return service.State{Current: true, Value: []byte("1")}, nil
}

func (*moody) Activity(context.Context, string, service.ActivityQuery) (service.Activity, error) {
	return service.Activity{}, nil
}

// Nothing moves under the pointer when a problem appears or goes, and updates leave typing alone.
func TestLivePageStandsStill_extended(t *testing.T) {
	t.Parallel()
	src := &moody{}
	p := page.New(page.Config{Source: src})
	mux := http.NewServeMux()
	for path, serve := range map[string]func(http.ResponseWriter, *http.Request) error{
		"/": p.Whole, "/events": p.Events, "/page.css": page.ServeStyle, "/page.js": page.ServeScript,
	} {
		mux.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) { _ = serve(w, r) })
	}
	web := httptest.NewServer(mux)
	defer web.Close()
	defer p.Close()
	s := openPage(t, browser(t), web.URL+"/")
	value := s.value
	point := func(x, y float64) {
		t.Helper()
		if _, err := chromedp.Call(s.ctx, input.DispatchMouseEvent, input.DispatchMouseEventParams{Type: "mouseMoved", X: x, Y: y}); err != nil {
			t.Fatal(err)
		}
	}
	turn := func(ill bool) {
		t.Helper()
		src.ill.Store(ill)
		p.Refresh()
		s.until("the problems have changed", fmt.Sprintf(`document.querySelector("h1").matches(".bad") == %v`, ill))
	}
	standsStill := func() {
		t.Helper()
		const places = `[...document.querySelectorAll("a, input, button, h2, svg")].map((e) => (e.href ?? e.tagName) + JSON.stringify(e.getBoundingClientRect())).join("\n")`
		before := value(places)
		for _, ill := range []bool{true, false} {
			if turn(ill); value(places) != before {
				t.Fatalf("something has moved from\n%s\nto\n%s", before, value(places))
			}
		}
	}
	s.do(chromedp.EmulateViewport(1000, 800))
	point(500, 500)
	s.until("the pointer is on the list", `document.querySelector(".list tbody").matches(":hover")`)
	standsStill()
	point(1, 1)
	turn(true)
	s.until("the group with problems is first", `document.querySelector(".list tbody a").textContent == "g29"`)

	s.do(chromedp.SendKeys("input", "g1"))
	s.until("the list is filtered", `document.querySelectorAll(".list tbody tr").length == 10`)
	turn(false)
	if got := value(`document.activeElement.value + document.activeElement.selectionStart`); got != "g12" {
		t.Errorf("after an update, the text and the cursor of the filter are %q", got)
	}

	s.do(chromedp.EmulateViewport(375, 800), chromedp.Navigate(web.URL+"/?group=g29"))
	standsStill()
	s.until("the legend has the colour of the bar",
		`getComputedStyle(document.querySelector(".key .applied")).backgroundColor == getComputedStyle(document.querySelector(".log .applied")).fill`)
	turn(true)
	const shown = `[...document.querySelectorAll(".problems li")].filter((p) => p.checkVisibility({visibilityProperty: true})).length`
	s.until("the problems that do not fit are counted", `document.getElementById("more").textContent == (9 - `+shown+`) + " more"`)
	s.press("more")
	s.until("all problems are shown", shown+" == 9")
	s.silent()
}
