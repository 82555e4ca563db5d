package cli

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/client"
	pb "github.com/diarchy/diarchy/client/clientpb"
)

func TestExplain(t *testing.T) {
	for _, c := range []struct {
		line string
		exit int
		want string
	}{
		{"explain", 0, `quorum-lost +problem .*DiarchyNodeDown +alert .*no_quorum +error `},
		{"explain quorum-lost", 0, `Severity: critical.*\n +diarchy group recover .*\] diarchy explain operating/failover\n`},
		{"explain outcome_unknown", 0, `executed: maybe.*HTTP status 504`},
		{"explain cut off -o json", 0, `"text": "The problem .cut-off.`},
		{"explain failover", 0, `diarchy standby take-over`},
		{"explain slow", 1, `\n  runbooks/slow-commands\n.*  disk-slow\n`},
		{"explain trace", 0, `OTEL_EXPORTER`},
		{"explain traces", 0, `OTEL_EXPORTER`},
		{"explain tracing", 0, `OTEL_EXPORTER`},
		{"explain waited_for", 0, `waited_for=deploy`},
		{"explain batch_deadline", 1, `\n  runbooks/group-halted\n`},
		{"explain unreachable", 0, `diarchy debug`},
		{"explain backups-fail", 0, `diarchy debug`},
		{"explain xyzzy", 1, `'diarchy explain' lists`},
		{"__complete explain quorum", 0, `\nquorum-at-risk\n`},
	} {
		var out bytes.Buffer
		if exit := run(strings.Fields(c.line), stdio{out: &out, err: &out}); exit != c.exit || !regexp.MustCompile("(?s)"+c.want).Match(out.Bytes()) {
			t.Errorf("%s: exit %d:\n%s", c.line, exit, &out)
		}
	}
}

func TestErrorNamesItsRunbook(t *testing.T) {
	for code, want := range map[string]string{pb.CodeNoRoom: " (see 'diarchy explain no_room')", pb.CodeRefused: ""} {
		var out bytes.Buffer
		err := &client.Error{Code: code, Message: "no", Happened: client.No}
		report(&out, explainCommand(), &failure{err})
		if out.String() != "Error: "+err.Error()+want+"\n" {
			t.Errorf("%s: %s", code, &out)
		}
	}
}

func TestErrorGetsNoSecondHint(t *testing.T) {
	if hint := runbookHint(&client.Error{Code: pb.CodeNoRoom, Message: "see 'diarchy explain backlog-full'"}); hint != "" {
		t.Error(hint)
	}
}

func TestBadGatewayPointsToTheProxy(t *testing.T) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }))
	defer proxy.Close()
	if out, _ := diarchy(t, "status", "--addr", proxy.URL); !strings.Contains(out, "502 Bad Gateway; check the proxy's log") {
		t.Error(out)
	}
}
