package framework_test

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/typed"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

const (
	issueCoupon = typed.Command[string, coupon]("issue")
	listCoupons = typed.Query[struct{}, []coupon]("list")
)

type coupon struct {
	Code string
	// IsSecret is false if the code follows from the command's number and time.
	IsSecret bool
}

// coupons issues codes. Words in its name choose a build: "stored" takes no seed, "fragile" crashes on the
// command "deadly", and "unsavable" writes no snapshot once it serves.
type coupons struct {
	fsm.Machine
	name   string
	group  *couponGroup
	serves bool
}

func (g *couponGroup) factory(name string) (fsm.Factory, error) {
	type state struct{ Issued []coupon }
	issue := func(s *state, c *typed.Context, what string) (coupon, error) {
		if what == "deadly" && strings.Contains(name, "fragile") {
			panic("deadly")
		}
		code := c.NewID()
		s.Issued = append(s.Issued, coupon{code, code != fsm.NewGenerator(c.Entry).NewID()})
		return s.Issued[len(s.Issued)-1], nil
	}
	list := func(s *state, _ *typed.Context, _ struct{}) ([]coupon, error) { return s.Issued, nil }
	return func(context.Context) (fsm.Machine, error) {
		m := typed.New(typed.Config[state]{Name: "coupons"}, typed.OnCommand(issueCoupon, issue), typed.OnQuery(listCoupons, list))
		return &coupons{Machine: m, name: name, group: g}, nil
	}, nil
}

func (m *coupons) Open(ctx context.Context) (fsm.Opened, error) {
	time.Sleep(m.group.startTime)
	o, err := m.Machine.Open(ctx)
	if strings.Contains(m.name, "stored") != m.group.isExchanged.Load() {
		o.Capabilities.Seeded = false
	}
	return o, err
}

// WitnessHistory is called by the replica before the machine serves.
func (m *coupons) WitnessHistory(engine.GroupIdentity, engine.UUID) { m.serves = true }

func (m *coupons) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	if m.serves && strings.Contains(m.name, "unsavable") {
		return nil, fsm.ErrUnsavable
	}
	return m.Machine.Snapshot(ctx)
}

type couponGroup struct {
	*rig
	nodes     []*rigNode
	issued    []coupon
	startTime time.Duration
	// isExchanged gives the machines that start from now on the other answer to whether they take a seed.
	isExchanged atomic.Bool
}

func withCoupons(t *testing.T, clusterLevel int, test func(*testing.T, *couponGroup)) {
	for name, driver := range map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := &couponGroup{rig: newRig(t, driver)}
				g.cluster.ReportLevel(clusterLevel)
				g.tune = func(c *NodeConfig) {
					c.Machines = func(_, machine string) (fsm.Factory, error) { return g.factory(machine) }
				}
				g.nodes = g.form(3)
				g.atLevel(clusterLevel, g.nodes...)
				test(t, g)
			})
		})
	}
}

func (g *couponGroup) createOn(machine string) {
	g.t.Helper()
	_, err := g.nodes[0].CreateGroup(g.ctx(time.Minute), service.GroupSpec{Name: "coupons", Machine: "builtin:" + machine, Replicas: 3})
	g.must(err)
}

func (g *couponGroup) issue(when string, isSecret bool) {
	g.t.Helper()
	r, err := g.nodes[0].Propose(g.ctx(time.Minute), "coupons", service.Command{Data: issueCoupon.MustEncode("")})
	g.must(err)
	var c coupon
	g.must(json.Unmarshal(r.Value, &c))
	if g.issued = append(g.issued, c); c.IsSecret != isSecret {
		g.t.Fatalf("%s: %+v", when, c)
	}
}

func (g *couponGroup) upgradeTo(machine string, o service.UpgradeOptions) service.UpgradeReport {
	g.t.Helper()
	rep, err := g.nodes[1].Upgrade(g.ctx(5*time.Minute), "coupons", "builtin:"+machine, o)
	g.must(err)
	return rep
}

func (g *couponGroup) listOn(n *rigNode) (all []coupon) {
	a, err := n.Query(g.ctx(time.Second), "coupons", service.ReadQuery{Data: listCoupons.MustEncode(struct{}{}), Consistency: service.Stale, NoForward: true})
	if err == nil {
		g.must(json.Unmarshal(a.Value, &all))
	}
	return all
}

func (g *couponGroup) restart(i int) {
	g.stop(g.nodes[i].name)
	g.nodes[i] = g.start(g.nodes[i].name)
}

// agrees checks that all replicas have the codes that clients have got, also one that has restarted.
func (g *couponGroup) agrees(when string) {
	g.t.Helper()
	g.restart(2)
	for _, n := range g.nodes {
		g.eventually(when+", "+n.name+" has the issued codes", func() bool { return slices.Equal(g.listOn(n), g.issued) })
	}
}

// replaysExport checks the same for a playback.
func (g *couponGroup) replaysExport() {
	g.t.Helper()
	var file bytes.Buffer
	_, err := g.nodes[0].Export(g.ctx(time.Minute), "coupons", &file)
	g.must(err)
	x, err := replica.OpenExport(g.t.Context(), bytes.NewReader(file.Bytes()))
	g.must(err)
	p, err := x.Play(g.t.Context(), replica.PlaybackConfig{Machines: g.factory})
	g.must(err)
	defer p.Close()
	for err == nil {
		_, err = p.Next()
	}
	if err != io.EOF {
		g.t.Fatal(err)
	}
	var backup bytes.Buffer
	_, err = p.Backup(&backup)
	g.must(err)
	_, err = g.nodes[0].Restore(g.ctx(5*time.Minute), "coupons", &backup, service.RestoreOptions{})
	g.must(err)
	g.agrees("after the restore of a playback")
}

func TestSeedFollowsTheBuild(t *testing.T) {
	withCoupons(t, level.Seeds, func(t *testing.T, g *couponGroup) {
		g.startTime = 3 * time.Second // the first command comes before the leader knows its machine
		g.createOn("first")
		g.issue("in a new group", true)
		g.agrees("from the log")
		_, err := g.nodes[2].TakeSnapshot(g.ctx(time.Minute), "coupons")
		g.must(err)
		g.issue("after a snapshot", true)
		g.agrees("from a snapshot")
		if rep := g.upgradeTo("second", service.UpgradeOptions{DryRun: true}); rep.Trial.Commands == 0 || rep.Trial.Differing != 0 {
			t.Errorf("the dry run: %+v", rep.Trial)
		}
		g.upgradeTo("stored", service.UpgradeOptions{})
		g.issue("on a build that takes no seed", false)
		_, err = g.nodes[0].Revert(g.ctx(5*time.Minute), "coupons", service.RevertOptions{From: "builtin:stored"})
		g.must(err)
		g.issued = g.issued[:2]
		g.issue("after a revert", true)
		g.agrees("after a revert")
		g.replaysExport()
		g.issue("after a restore", true)
	})
}

func TestStoredBuildGetsASeedOnlyByAnUpgrade(t *testing.T) {
	withCoupons(t, level.Seeds, func(t *testing.T, g *couponGroup) {
		g.createOn("stored")
		g.issue("on a build that takes no seed", false)
		g.isExchanged.Store(true)
		for i := range g.nodes {
			g.restart(i)
			g.issue("while the build is exchanged under its name", false)
		}
		g.agrees("after the exchange")
		g.isExchanged.Store(false)
		g.upgradeTo("second", service.UpgradeOptions{})
		g.issue("after an upgrade", true)
		g.agrees("after an upgrade")
		g.replaysExport()
	})
}

func TestBuildThatIgnoresTheSeedExecutesNothing(t *testing.T) {
	withCoupons(t, level.Seeds, func(t *testing.T, g *couponGroup) {
		g.createOn("first")
		g.issue("in a new group", true)
		g.agrees("before the exchange")
		g.isExchanged.Store(true)
		g.restart(2)
		g.eventually("the replica names the cause", func() bool {
			s, _ := g.nodes[2].LocalStatus("coupons")
			return strings.Contains(s.Machine.Err, "takes none")
		})
		g.issue("beside that replica", true)
		g.isExchanged.Store(false)
		g.agrees("with the build put back")
	})
}

func TestRepairsKeepTheSeed(t *testing.T) {
	withCoupons(t, level.Seeds, func(t *testing.T, g *couponGroup) {
		g.createOn("fragile")
		g.issue("in a new group", true)
		_, _ = g.nodes[0].Propose(g.ctx(15*time.Second), "coupons", service.Command{Data: issueCoupon.MustEncode("deadly")})
		time.Sleep(time.Minute) // until all replicas have halted
		g.must(g.nodes[0].Resolve(g.ctx(time.Minute), "coupons", service.Resolution{At: 2, Upgrade: "builtin:mended"}))
		g.eventually("the command is executed", func() bool { g.issued = g.listOn(g.nodes[0]); return len(g.issued) == 2 })
		g.issue("after a decision", true)
		time.Sleep(10 * time.Second) // for the snapshot, from which the replay passes the next upgrade and its seed
		g.upgradeTo("unsavable", service.UpgradeOptions{})
		g.issue("without snapshots", true)
		time.Sleep(10 * time.Second)
		g.upgradeTo("last", service.UpgradeOptions{Replay: true})
		g.issue("after an upgrade that replays", true)
		g.agrees("after an upgrade that replays")
	})
}

func TestNoSeedBelowItsLevel(t *testing.T) {
	withCoupons(t, level.Seeds-1, func(t *testing.T, g *couponGroup) {
		g.createOn("first")
		g.issue("in a new group", false)
		g.upgradeTo("second", service.UpgradeOptions{})
		g.issue("after an upgrade", false)
	})
}
