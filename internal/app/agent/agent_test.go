package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
	"github.com/diarchy/diarchy/internal/app/assembly"
	"github.com/diarchy/diarchy/internal/app/configtext"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/vsrengine"
)

var program = Program{
	Engines:  map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()},
	Builtins: map[string]fsm.Factory{"kv": func(context.Context) (fsm.Machine, error) { return kv.New(), nil }},
}

func write(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// optionsOfCluster configures n agents on free ports, with the group "kv" on all of them.
func optionsOfCluster(t *testing.T, n int) []Options {
	t.Helper()
	taken := map[int]bool{}
	address := func() string {
		port, err := dev.Port(0, taken)
		if err != nil {
			t.Fatal(err)
		}
		return dev.Loopback(port)
	}
	var all []Options
	for i := range n {
		gossip, join := address(), ""
		if i > 0 {
			join = fmt.Sprintf("%q", all[0].Config.Gossip.Bind)
		}
		c, problems := configtext.Parse("node.hcl", fmt.Appendf(nil, `
			name = "n%d"
			data_dir = %q
			gossip {
				bind = %q
				join = [%s]
				bootstrap_expect = %d
				timing = "local"
			}
			peer { bind = %q }
			client { bind = %q }
			group "kv" {
				machine = "builtin:kv"
				replicas = %d
			}`, i+1, t.TempDir()+"/data", gossip, join, n, address(), address(), n))
		if err := append(problems, c.Check(program.Known())...).Err(); err != nil {
			t.Fatal(err)
		}
		all = append(all, Options{Config: c, Program: program, Log: t.Output()})
	}
	return all
}

// start starts an agent with a context that ends at once afterwards, which must not harm it.
func start(t *testing.T, o Options) *Agent {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	a, err := Start(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := a.Close(); err != nil {
			t.Error(err)
		}
	})
	return a
}

func awaitReady(t *testing.T, a *Agent) {
	t.Helper()
	eventually.NoError(t, a.c.Name+" is ready", func() error {
		if missing := a.missing(); len(missing) > 0 {
			return errors.New(strings.Join(missing, "; "))
		}
		return nil
	})
}

func clientOf(t *testing.T, a *Agent) *client.Client {
	t.Helper()
	c, err := client.New(client.Config{Addresses: []string{a.c.Client.Advertise}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// Agents share nothing that keeps them from forming a cluster inside one process. A request to
// leave ends only the agent that gets it.
func TestAgentsInOneProcess(t *testing.T) {
	var agents []*Agent
	for _, o := range optionsOfCluster(t, 3) {
		agents = append(agents, start(t, o))
	}
	for _, a := range agents {
		awaitReady(t, a)
	}
	first, last := clientOf(t, agents[0]), clientOf(t, agents[2])
	eventually.NoError(t, "a write", func() error {
		_, err := first.Group("kv").KV().Put(t.Context(), "k", []byte("v"), 0)
		return err
	})
	eventually.True(t, "a read of that write", func() bool {
		item, _, _, err := last.Group("kv").KV().Get(t.Context(), "k", client.ReadOptions{})
		return err == nil && string(item.Value) == "v"
	})
	if err := last.Leave(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i, a := range agents {
		done := false
		select {
		case <-a.Done():
			done = true
		default:
		}
		if done != (i == 2) || a.Err() != nil {
			t.Errorf("%s: done: %t, error: %v", a.c.Name, done, a.Err())
		}
	}
}

func TestNodeStartsWithoutADestroyedGroupThatARuleNames(t *testing.T) {
	o := optionsOfCluster(t, 1)[0]
	a := start(t, o)
	awaitReady(t, a)
	grant := service.Grant{Name: "ann", Certificate: "client/ann", Rules: []service.AccessRule{{Right: service.MayRead, Groups: "kv"}}}
	if err := errors.Join(a.Node().SetAccess(t.Context(), grant), a.Node().DestroyGroup(t.Context(), "kv", "kv")); err != nil {
		t.Fatal(err)
	}
	for _, inherits := range []bool{false, true} {
		a.c.Groups[0].InheritAccess = inherits
		a.ensureGroups(t.Context()) // as at a start
		if _, err := a.Node().GroupStatus(t.Context(), "kv"); errors.Is(err, engine.ErrNoSuchGroup) == inherits || a.Err() != nil {
			t.Errorf("with inherit_access = %t: the group's status has %v, and the node %v", inherits, err, a.Err())
		}
		h, err := a.Node().ClusterHealth(t.Context())
		isReported := slices.ContainsFunc(h.Problems, func(p service.Problem) bool { return p.Name == "group-block-refused" })
		if err != nil || isReported == inherits {
			t.Errorf("with inherit_access = %t: the problems are %v, %v", inherits, h.Problems, err)
		}
	}
}

// In one process, nothing but the agent itself releases its ports and its data directory after
// a failed start.
func TestFailedStartLeavesNothingOpen(t *testing.T) {
	o := optionsOfCluster(t, 1)[0]
	other, err := net.Listen("tcp", o.Config.Client.Bind)
	if err != nil {
		t.Fatal(err)
	}
	_, err = Start(t.Context(), o)
	_ = other.Close()
	if err == nil || !strings.Contains(err.Error(), "client.bind") {
		t.Fatalf("the client port is taken: %v", err)
	}
	start(t, o)
}

// A part of the agent that never closes, for example because a disk hangs, must not keep
// the process alive.
func TestShutdownHasATimeLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hung := make(chan struct{})
		a := &Agent{log: slog.New(slog.DiscardHandler), done: make(chan struct{})}
		a.onClose(func(context.Context) error { <-hung; return nil })
		begun := time.Now()
		err := a.Close()
		if took := time.Since(begun); err == nil || took != assembly.CloseWithin+closeGrace {
			t.Errorf("ended after %v: %v", took, err)
		}
		close(hung)
	})
}
