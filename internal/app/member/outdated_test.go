package member

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/discovery"
	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/raftengine"
)

const refusal = "stop all nodes that run such a release, then start them with the new binary"

// binary starts nodes that claim in gossip to work up to this level.
type binary int

const tooOld, previous, present binary = level.Previous - 1, level.Previous, level.Max

func (r binary) start(t *testing.T, name, dir string, expect int, join ...*Member) *Member {
	t.Helper()
	c := Config{
		Node: framework.NodeConfig{
			Name: name, DataDir: dir, Logger: slog.New(slog.DiscardHandler), Tick: 100 * time.Millisecond,
			Engines:  map[string]engine.Driver{"raft": raftengine.Driver()},
			Machines: func(_, machine string) (fsm.Factory, error) { return nil, fmt.Errorf("no machine %s", machine) },
		},
		Gossip: discovery.Config{Bind: "127.0.0.1:0", Level: int(r), Timing: discovery.Local()},
		Expect: expect,
		Listen: func(context.Context) (net.Listener, error) { return net.Listen("tcp", "127.0.0.1:0") },
	}
	for _, m := range join {
		for _, n := range m.Members() {
			if n.Self {
				c.Gossip.Join = append(c.Gossip.Join, n.GossipAddr)
			}
		}
	}
	m, err := Open(t.Context(), c)
	if err == nil {
		err = m.Join()
	}
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func stop(m *Member) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = m.Close(ctx) // without a quorum, it cannot hand over
}

func awaitRegistered(t *testing.T, members ...*Member) {
	t.Helper()
	for _, m := range members {
		eventually.NoError(t, "the node is ready", func() error {
			if reasons := m.Node().Unready(t.Context(), service.ForAll); len(reasons) > 0 {
				return fmt.Errorf("%q", reasons)
			}
			return nil
		})
	}
}

func awaitRefusal(t *testing.T, m *Member) {
	t.Helper()
	eventually.NoError(t, "the probe names the step", func() error {
		if reasons := strings.Join(m.Node().Unready(t.Context(), service.ForAll), "; "); !strings.Contains(reasons, refusal) {
			return fmt.Errorf("%q", reasons)
		}
		return nil
	})
}

func TestNodeOfTooOldReleaseIsRefusedUntilItIsUpgraded(t *testing.T) {
	t.Parallel()
	dirs := []string{t.TempDir(), t.TempDir()}
	a := tooOld.start(t, "a", dirs[0], 2)
	b := tooOld.start(t, "b", dirs[1], 2, a)
	defer func() { stop(a); stop(b) }()
	awaitRegistered(t, a, b)

	stop(b)
	b = present.start(t, "b", dirs[1], 2, a)
	awaitRefusal(t, b)
	for _, pair := range [][2]*Member{{a, b}, {b, a}} {
		eventually.NoError(t, "the peer port is closed in both directions", func() error {
			c, err := pair[0].streams.Dial(t.Context(), pair[1].c.Node.ID, engine.PlanePeer, engine.GroupIdentity{})
			if err == nil {
				c.Close()
			} else if strings.Contains(err.Error(), refusal) {
				return nil
			}
			return fmt.Errorf("dial: %v", err)
		})
	}
	eventually.NoError(t, "the status names the step", func() error {
		h, err := b.Node().ClusterHealth(t.Context())
		if !slices.ContainsFunc(h.Problems, func(p service.Problem) bool {
			return p.Name == "release-too-old" && strings.Contains(p.Text, "node a ")
		}) {
			return fmt.Errorf("%+v, %v", h.Problems, err)
		}
		return nil
	})

	stop(a)
	a = previous.start(t, "a", dirs[0], 2, b)
	awaitRegistered(t, a, b)
	if left := b.Pool().Outdated(); len(left) > 0 {
		t.Errorf("still refused: %+v", left)
	}
}

// The refused nodes are no members in gossip. A new node must not conclude that there is no cluster.
func TestNewNodeFormsNoSecondClusterBesideTooOldOne(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a := tooOld.start(t, "a", dir, 1)
	defer func() { stop(a) }()
	awaitRegistered(t, a)
	b := present.start(t, "b", t.TempDir(), 1, a)
	defer stop(b)
	awaitRefusal(t, b)
	eventually.NoError(t, "the search goes on", func() error {
		if s := b.Pool().JoinStatus(); s.Rounds < 4 {
			return fmt.Errorf("%+v", s)
		}
		return nil
	})

	stop(a)
	a = present.start(t, "a", dir, 1, b)
	<-b.Formed()
	if got, want := b.cluster(), a.cluster(); got != want {
		t.Errorf("the new node is in cluster %s, the upgraded one in %s", got, want)
	}
}
