package page

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/service"
)

// judged is a Source that judges health, and records whose status it was asked for.
type judged struct {
	*planted
	health   service.ClusterHealth
	statuses []string
}

func (j *judged) ClusterHealth(context.Context) (service.ClusterHealth, error) { return j.health, nil }

func (j *judged) GroupStatus(ctx context.Context, name string) (service.GroupStatus, error) {
	j.mu.Lock()
	j.statuses = append(j.statuses, name)
	j.mu.Unlock()
	return j.planted.GroupStatus(ctx, name)
}

func thousand() *judged {
	j := &judged{planted: cluster("g500", "raft")}
	for i := range 1000 {
		name := fmt.Sprintf("g%03d", i)
		j.health.Groups = append(j.health.Groups, service.GroupSummary{Name: name, Engine: []string{"raft", "vsr"}[i%2]})
		j.health.Problems = append(j.health.Problems, service.Problem{Text: "the moon is full", Groups: []string{name}})
	}
	for i, s := range map[int]service.Severity{700: service.Note, 800: service.Warning, 900: service.Critical} {
		j.health.Groups[i].Health.Problems = []service.Problem{{Severity: s, Text: "the moon is full"}}
	}
	return j
}

func TestGroupPageShowsAnExpiredCertificate(t *testing.T) {
	src := &judged{planted: cluster("orders", "raft")}
	src.groups[0].Health = service.GroupHealth{Serves: true, Voters: 3, Working: 3, Survives: 1}
	src.health.Groups = []service.GroupSummary{{Name: "orders", Health: service.GroupHealth{Serves: true, Voters: 3, Working: 3}}}
	for _, node := range []string{"n-b", "elsewhere"} {
		src.health.Problems = append(src.health.Problems, service.Problem{Name: "certificate-expired", Severity: service.Warning, Node: node, Text: node})
	}
	got := text(whole(t, Config{Source: src}, "/?group=orders"))
	if want := "1 warning 3 of 3 voters healthy, failure tolerance 0 [certificate-expired] n-b"; !strings.Contains(got, want) {
		t.Errorf("%q is missing: %s", want, got)
	}
}

func TestList(t *testing.T) {
	for target, want := range map[string]struct {
		first string
		rows  int
	}{
		"/":                   {"g900 g800 g000 g001", rowsShown},
		"/?page=-1":           {"g900", rowsShown},
		"/?page=2":            {"g023", rowsShown},
		"/?page=99999999999":  {"g975", rowsShown},
		"/?filter=G12+vsr":    {"g121 g123", 5},
		"/?filter=%22%3E%3Cq": {"", 0},
	} {
		src := thousand()
		html := whole(t, Config{Source: src}, target)
		var rows []string
		for _, m := range regexp.MustCompile(`<tr data-key="(\w+)"`).FindAllStringSubmatch(html, -1) {
			rows = append(rows, m[1])
		}
		if len(rows) != want.rows || !strings.HasPrefix(strings.Join(rows, " "), want.first) {
			t.Errorf("%s lists %v, expected %v", target, rows, want)
		}
		if len(html) > 20<<10 || len(src.statuses) > 0 {
			t.Errorf("%s has %d bytes, and asked for the status of %d groups", target, len(html), len(src.statuses))
		}
		if strings.Contains(html, "<q") || strings.Contains(html, "refresh") {
			t.Errorf("%s does not escape the filter, or reloads while somebody types", target)
		}
	}
}

func TestOnlyViewedGroupsArePolled(t *testing.T) {
	src := thousand()
	if html := whole(t, Config{Source: src}, "/?group=g500"); !strings.Contains(text(html), "Led by n-a") {
		t.Errorf("the page of a group lacks its status: %s", text(html))
	}
	if got := slices.Compact(src.statuses); !slices.Equal(got, []string{"g500"}) {
		t.Errorf("asked for the status of %v", got)
	}
	k, now := newClusterState(), time.Now()
	for i := range 3 {
		k.view(&src.health.Groups[i], now.Add(time.Duration(i)))
	}
	if got := k.viewed(now, 2); !slices.Equal(got, []string{"g002", "g001"}) {
		t.Errorf("with room for two groups, %v are polled", got)
	}
	if got := k.viewed(now.Add(2*watchUnused), 2); len(got)+len(k.groups) > 0 {
		t.Errorf("%v are polled although nobody views them", got)
	}
}

func TestNoSuchGroup(t *testing.T) {
	p := New(Config{Source: thousand()})
	defer p.Close()
	w := httptest.NewRecorder()
	if err := p.Whole(w, httptest.NewRequest(http.MethodGet, "/?group=%3Cq", nil)); err != nil || w.Code != http.StatusNotFound || strings.Contains(w.Body.String(), "<q") {
		t.Errorf("%v, status %d:\n%s", err, w.Code, w.Body)
	}
}

func TestOnlyACriticalProblemIsRed(t *testing.T) {
	for severity, headline := range map[service.Severity]string{service.Note: "All is well", service.Warning: "1 warning", service.Critical: "1 problem"} {
		src := thousand()
		src.health.Problems = []service.Problem{{Severity: severity, Text: "the moon is full"}}
		src.health.Groups = src.health.Groups[:27]
		src.health.Groups[26].Name, src.health.Groups[0].Health.Problems = service.SystemGroup, src.health.Problems
		html := whole(t, Config{Source: src}, "/")
		if !strings.Contains(text(html), headline+" 27 groups") || !strings.Contains(html, "of 27") || strings.Contains(html, `bad"`) != (severity == service.Critical) {
			t.Errorf("with a problem that is %s:\n%s", severity, html)
		}
	}
}
