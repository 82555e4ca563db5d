package page

import (
	"html/template"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/service"
)

func TestProblemLinksToItsRunbook(t *testing.T) {
	for _, linked := range []bool{true, false} {
		v := &view{Runbooks: linked}
		v.problems([]service.Problem{{Name: "behind"}})
		html, err := execute("state", v)
		if err != nil || !strings.Contains(string(html), "[behind]") || strings.Contains(string(html), `href="./?explain=behind"`) != linked {
			t.Errorf("%v: %s", err, html)
		}
	}
}

func TestRunbookNeedsNoCluster(t *testing.T) {
	runbooks := map[string]template.HTML{"behind": "<h1>Wait</h1>"}
	p := New(Config{Explain: func(name string) template.HTML { return runbooks[name] }})
	defer p.Close()
	for name, status := range map[string]int{"behind": http.StatusOK, "other": http.StatusNotFound} {
		w := httptest.NewRecorder()
		err := p.Whole(w, httptest.NewRequest(http.MethodGet, "/?explain="+name, nil))
		if err != nil || w.Code != status || !strings.Contains(w.Body.String(), string(runbooks[name])) {
			t.Errorf("%s: %v, status %d: %s", name, err, w.Code, w.Body)
		}
	}
}
