package cli

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

// sealed is a node whose group has entered the era of a switch that is not finished.
type sealed struct{ service.Service }

var toVSR = service.EngineSettings{Engine: "vsr", Durability: "memory"}

func (sealed) GroupStatus(_ context.Context, group string) (service.GroupStatus, error) {
	s := service.GroupStatus{Term: 7*service.TermsPerEra + 4, Replicas: []service.ReplicaStatus{
		{Era: service.EraStatus{Number: 2, ID: 9, Anchored: true}}, {Era: service.EraStatus{Number: 2, ID: 9}}, {Era: service.EraStatus{Number: 1, ID: 5, Anchored: true, Next: 9}},
	}}
	s.GroupSpec = service.GroupSpec{Name: group, Engine: "raft", Durability: "disk"}
	s.Era, s.Switch = service.Era{Number: 1, ID: 5}, &service.Switch{To: service.Era{Number: 2, ID: 9, Terms: 7 * service.TermsPerEra}, Settings: toVSR, Members: make([]engine.Member, 3), Decided: true}
	return s, nil
}

func (s sealed) Groups(ctx context.Context) ([]service.GroupInfo, error) {
	status, err := s.GroupStatus(ctx, "orders")
	return []service.GroupInfo{status.GroupInfo}, err
}

func (s sealed) SwitchEngine(_ context.Context, _ string, r service.SwitchRequest) (service.SwitchReport, error) {
	rep := service.SwitchReport{From: service.EngineSettings{Engine: "raft"}, To: toVSR}
	switch {
	case r.Cancel:
		return rep, engine.ErrConflict.Because("it is decided")
	case r.Engine != "vsr":
		rep.Obstacles = []string{"a switch to vsr is under way"}
	case r.Wait:
		return rep, engine.ErrConflict.Because("it was called off")
	}
	return rep, nil
}

func TestCommandsDuringASwitch(t *testing.T) {
	s, err := server.New(server.Config{Service: sealed{Service: servertest.New(t, 1).Node(0)}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close(context.Background())
	web := httptest.NewUnstartedServer(s)
	web.Config.Protocols = new(http.Protocols)
	web.Config.Protocols.SetUnencryptedHTTP2(true)
	web.Config.Protocols.SetHTTP1(true)
	web.Start()
	defer web.Close()
	for _, c := range []struct {
		line string
		code int
		says string
	}{
		{"status orders", 0, "engine vsr, leader -, view 3 of era 2, in memory\nswitching from raft to vsr (memory): the group runs on the new engine, and 1 of 3 members have a snapshot there\n"},
		{"list", 0, "raft (switching to vsr)"},
		{"engine orders", 2, "needs an engine (raft, vsr)"},
		{"engine orders vsr --cancel", 2, "only the group's name"},
		{"engine orders --cancel", 1, "Error: it is decided"},
		{"engine orders raft", 1, "Error: group orders cannot switch"},
		{"engine orders raft --dry-run", 1, "\n  - a switch to vsr is under way\n"},
		{"engine orders raft --dry-run -o json", 1, `"obstacles": [`},
		{"engine orders vsr --dry-run", 0, "can switch from raft to vsr (memory); nothing was changed"},
		{"engine orders vsr --wait=false", 0, `warning: durability = "memory"`},
		{"engine orders vsr", 1, "Error: it was called off"},
	} {
		out, code := diarchy(t, strings.Fields("group "+c.line+" --addr "+web.Listener.Addr().String())...)
		if code != c.code || !strings.Contains(out, c.says) {
			t.Errorf("group %s: exit code %d, expected %d and %q:\n%s", c.line, code, c.code, c.says, out)
		}
	}
}
