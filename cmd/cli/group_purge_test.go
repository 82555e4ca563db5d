package cli

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/testkit/servertest"
	"github.com/diarchy/diarchy/server"
)

// purgeable purges the group "orders". The group "down" has an obstacle, and the purge of "half" is incomplete.
type purgeable struct {
	service.Service
	purges *atomic.Int32
}

func (p purgeable) Purge(_ context.Context, group string, dryRun bool) (service.PurgeReport, error) {
	rep := service.PurgeReport{Number: 7, Copies: []string{"n1: before-upgrade"}, Remains: []string{"backups"}}
	switch {
	case group == "down":
		return service.PurgeReport{Obstacles: []string{"n3 is down"}}, nil
	case dryRun:
		return rep, nil
	}
	p.purges.Add(1)
	if group == "half" {
		return service.PurgeReport{}, engine.ErrMaybe.Because("it is incomplete")
	}
	rep.Nodes = []string{"n1", "n2"}
	return rep, nil
}

func TestGroupPurge(t *testing.T) {
	var purges atomic.Int32
	s, err := server.New(server.Config{Service: purgeable{servertest.New(t, 1).Node(0), &purges}})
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
		{"purge orders", 2, "'group revert' no longer works"},
		{"purge orders --confirm other", 2, "--confirm orders"},
		{"purge orders --dry-run --confirm orders", 0, "  - n1: before-upgrade\nand leaves:\n  - backups\nnothing was changed"},
		{"purge down --confirm down", 1, "\n  - n3 is down\n"},
		{"purge down --dry-run -o json", 1, `"purged": false`},
		{"purge orders --confirm orders", 0, "purged on n1, n2, up to command 7\ndeleted data may remain in:\n  - backups"},
		{"purge half --confirm half", 1, "Error: it is incomplete; to finish, run the same command again"},
	} {
		out, code := diarchy(t, strings.Fields("group "+c.line+" --addr "+web.Listener.Addr().String())...)
		if code != c.code || !strings.Contains(out, c.says) {
			t.Errorf("group %s: exit code %d, expected %d and %q:\n%s", c.line, code, c.code, c.says, out)
		}
	}
	if n := purges.Load(); n != 2 {
		t.Errorf("%d purges, expected the two that were confirmed", n)
	}
}

// Most of a purge's time passes before and after its era begins.
func TestGroupPurgeShowsEveryStep(t *testing.T) {
	var progress purgeProgress
	for i, c := range []struct {
		info *pb.GroupInfo
		step string
	}{
		{nil, ""},
		{&pb.GroupInfo{Era: 4}, "step 1 of 3"},
		{&pb.GroupInfo{Era: 4, Switch: &pb.EngineSwitch{Era: 5}}, "step 2 of 3"},
		{nil, ""},
		{&pb.GroupInfo{Era: 5}, "step 3 of 3"},
	} {
		stage := progress.stage(&pb.GroupStatusResponse{Info: c.info})
		if step, _, _ := strings.Cut(stage, ":"); step != c.step {
			t.Errorf("look %d shows %q, expected %q", i, stage, c.step)
		}
	}
}
