package cli

import (
	"context"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/server"
)

func TestTheOldSiteReportsATakeOverAndIsNotChosenByMistake(t *testing.T) {
	for _, name := range []string{"raft", "vsr"} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { chooseOnTheOldSite(t, engines[name]) }) })
	}
}

func chooseOnTheOldSite(t *testing.T, driver engine.Driver) {
	c, place, ctx := noderig.New(t), t.TempDir(), t.Context()
	start := func(zone string) *framework.Node {
		n := c.Serve(framework.NodeConfig{
			Name: zone, Zone: zone, DataDir: t.TempDir() + "/data", Engines: map[string]engine.Driver{"raft": driver},
		}, server.Config{}).Node
		w := &archive.Writer{
			Node: n, Ignores: backup.IsScratch, Metrics: new(archive.Metrics), Logger: slog.New(slog.DiscardHandler),
			Open: func() (archive.Store, error) { return backup.Objects{Store: backup.Dir(place)}, nil },
		}
		t.Cleanup(notify.Go(ctx, w.Run))
		return n
	}
	east := start("east")
	c.Form()
	west := start("west")
	eventually.NoError(t, "west joins", func() error { return west.Join(ctx, east.Cluster()) })
	eventually.NoError(t, "west is the standby", func() error { return east.SetStandby(ctx, []string{"west"}, false) })
	expect := func(when string, n *framework.Node, want bool) {
		t.Helper()
		time.Sleep(40 * time.Second)
		isIt := func(p service.Problem) bool { return p.Name == "taken-over" && p.Severity == service.Critical }
		if h, err := n.ClusterHealth(ctx); err != nil || slices.ContainsFunc(h.Problems, isIt) != want {
			lines, _ := filepath.Glob(place + "/continuous/*/groups/*")
			t.Fatalf("%s, with %q: %+v, %v", when, lines, h.Problems, err)
		}
	}
	dial := c.Dial
	choose := func(flags ...string) error {
		root := newRoot(stdio{in: strings.NewReader(""), out: io.Discard, err: io.Discard})
		root.SetArgs(append([]string{"backup", "choose", place, "--addr", east.Self().ClientAddr}, flags...))
		root.SetOut(io.Discard)
		return root.ExecuteContext(context.WithValue(ctx, dialKey{}, dialFunc(dial)))
	}
	expect("with the link", east, false)
	c.Cut([]string{"east"}, []string{"west"})
	expect("without the link", east, false)
	if _, err := west.TakeOver(ctx, true); err != nil {
		t.Fatal(err)
	}
	expect("on the new site", west, false)
	if err := choose(); err == nil || !strings.Contains(err.Error(), "--i-accept-loss") {
		t.Fatalf("the choice of the old site: %v", err)
	}
	expect("on the old site", east, true)
	dial = func(ctx context.Context, network, _ string) (net.Conn, error) { // or the client may go on to west
		return c.Dial(ctx, network, east.Self().ClientAddr)
	}
	if err := choose("--i-accept-loss"); err != nil {
		t.Fatal(err)
	}
	expect("after the choice", east, false)
}
