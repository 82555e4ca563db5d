//go:build unix

package chaos

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	pb "github.com/diarchy/diarchy/client/clientpb"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/lab/dev"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/promises"
)

// TestUpgraded_releases_procedure starts a cluster with the previous release. It upgrades the nodes one after
// the other, downgrades them, and upgrades them again. Then it does the same with a
// simulated later release, which adds something to each format. Clients write and read all
// the time. The raft group uses the plugin of the previous release, and the VSR group uses
// today's plugin. There is also a group of the built-in machine: see mixedGroup.
// With -short it leaves out the later release.
func TestUpgraded_releases_procedure(t *testing.T) {
	if !*long {
		t.Skip("builds other releases, so it runs only with -long")
	}
	dir, later := shortDir(t), ""
	if !testing.Short() {
		later = buildLater(t, shortDir(t))
	}
	released := promises.BuildPrevious(t, dir)
	pluginsWorkWith(t, released, "../../../examples/python-counter/counter.py")
	pluginsWorkWith(t, binary, filepath.Join(dir, "source/examples/python-counter/counter.py"))
	onEngines(t, func(t *testing.T, engine string) {
		o := options{engine: engine, gossip: "local", snapshotEntries: 500, program: released}
		if engine == "raft" {
			o.plugin = released
		}
		c := startAgents(t, o)
		u := upgrade{t: t, agents: c, load: startLoad(t, c.addresses()), programs: []string{released, binary}}
		u.load.more(200)
		u.beginMixed(engine)
		from := u.levels()[0]

		u.replace(c.nodes[1], binary) // a new member joins leaders of the previous release
		u.restart(c.nodes[0], binary, true)
		u.replace(c.nodes[1], binary)
		u.restart(c.nodes[2], binary, true)
		u.staysAt(from)
		u.all(released, false)
		u.all(binary, false)
		u.reaches(level.Max)
		u.beginKeys()
		u.refuses(released)
		if later == "" {
			c.conclude(u.load)
			return
		}

		u.all(later, true)
		u.staysAt(level.Max)
		u.all(binary, false)
		u.all(later, false)
		u.reaches(level.Max + 1)
		u.refuses(binary)
		u.logs("invented entry")
		u.logs("invented catalogue command")
		c.conclude(u.load)
	})
}

// upgrade is a cluster under load whose nodes change from one release to another.
type upgrade struct {
	t *testing.T
	*agents
	load *load
	// programs are the diarchy programs of both releases. After each restart, each of
	// these programs must be able to write as a client.
	programs []string
	mixed    *mixed
}

// restart stops a node and starts the given program with the node's data. Then it makes the
// node the leader.
func (u *upgrade) restart(n *node, program string, manual bool) {
	u.t.Helper()
	u.stop(n)
	u.run(n, program, manual)
	u.load.more(50)
	u.settled()
	eventually.NoError(u.t, n.name+" leads", func() error {
		return within(func(ctx context.Context) error {
			_, err := n.rpc.Transfer(ctx, &pb.TransferRequest{Group: group, ToNode: n.name})
			return err
		})
	})
	for _, client := range u.programs {
		out, err := exec.Command(client, "kv", "put", "client", "yes", "--group", group, "--addr", n.client).CombinedOutput()
		if err != nil {
			u.t.Errorf("%s writes through %s: %v\n%s", filepath.Base(client), filepath.Base(program), err, out)
		}
	}
	u.checkMixed(n)
	u.load.more(50)
	u.load.round(fmt.Sprintf("%s was restarted with %s", n.name, filepath.Base(program)))
}

// logs returns when every node has logged the given text.
func (u *upgrade) logs(text string) {
	u.t.Helper()
	for _, n := range u.nodes {
		eventually.NoError(u.t, n.name+" logs "+text, func() error {
			log, err := os.ReadFile(u.of[n].log())
			if err == nil && !strings.Contains(string(log), text) {
				err = errors.New("it has not yet")
			}
			return err
		})
	}
}

func (u *upgrade) all(program string, manual bool) {
	u.t.Helper()
	for _, n := range u.nodes {
		u.restart(n, program, manual)
	}
}

func (u *upgrade) run(n *node, program string, manual bool) {
	spec := &u.of[n].spec
	spec.Path, spec.Env = program, dev.PlainEnvironment()
	if manual {
		spec.Env = append(spec.Env, "DIARCHY_MANUAL_UPGRADE=true")
	}
	u.start(n)
}

// replace restarts a node with an empty data directory, and makes it a member of its groups
// again.
func (u *upgrade) replace(n *node, program string) {
	u.t.Helper()
	u.stop(n)
	if err := os.RemoveAll(u.of[n].data()); err != nil {
		u.t.Fatal(err)
	}
	u.run(n, program, true)
	u.awaitName(n)
	for _, g := range []string{service.SystemGroup, group, mixedGroup} {
		eventually.NoError(u.t, n.name+" has its place in "+g, func() error {
			return within(func(ctx context.Context) error {
				_, err := u.nodes[0].rpc.Replace(ctx, &pb.ReplaceRequest{Group: g, OldNode: n.name, NewNode: n.name})
				if err != nil && strings.Contains(err.Error(), "runs and votes") { // the cluster has finished an earlier try
					return nil
				}
				return err
			})
		})
	}
	u.settled()
}

// awaitName waits until the name of a node that has started anew no longer means its predecessor.
func (u *upgrade) awaitName(n *node) {
	u.t.Helper()
	u.retry(n.name+" has taken over its name", func(ctx context.Context) error {
		self, err := n.rpc.Status(ctx, &pb.StatusRequest{})
		if err != nil {
			return err
		}
		known, err := u.nodes[0].rpc.ListNodes(ctx, &pb.ListNodesRequest{})
		for _, other := range known.GetNodes() {
			if other.GetName() == n.name && other.GetId() != self.GetNode().GetId() {
				return fmt.Errorf("node %s has it", other.GetId())
			}
		}
		return err
	})
}

// within calls f with a time limit.
func within(f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience/2)
	defer cancel()
	return f(ctx)
}

// levels returns the feature level in each node's node.json.
func (u *upgrade) levels() (out []int) {
	for _, n := range u.nodes {
		var r struct{ Format int }
		b, err := os.ReadFile(filepath.Join(u.of[n].data(), "node.json"))
		if err == nil {
			err = json.Unmarshal(b, &r)
		}
		if err != nil {
			u.t.Fatal(err)
		}
		out = append(out, r.Format)
	}
	return out
}

// staysAt checks that the cluster's feature level does not rise, and that 'upgrade status'
// says so.
func (u *upgrade) staysAt(want int) {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	s, err := u.nodes[0].rpc.ReleaseStatus(ctx, &pb.ReleaseStatusRequest{})
	if err != nil || int(s.GetLevel()) != want || len(s.GetHeld()) == 0 {
		u.t.Errorf("the status of the upgrade is %v, %v; expected level %d to be held", s, err, want)
	}
	if got := u.levels(); !slices.Equal(got, []int{want, want, want}) {
		u.t.Errorf("the nodes' data is at levels %v, expected %d", got, want)
	}
}

func (u *upgrade) reaches(want int) {
	u.t.Helper()
	eventually.NoError(u.t, fmt.Sprintf("the cluster and its groups reach level %d", want), func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		s, err := u.nodes[1].rpc.ReleaseStatus(ctx, &pb.ReleaseStatusRequest{})
		if err == nil && (int(s.GetLevel()) != want || len(s.GetBehind()) > 0) {
			err = fmt.Errorf("the status is %v", s)
		}
		return err
	})
	if got := u.levels(); !slices.Equal(got, []int{want, want, want}) {
		u.t.Errorf("the nodes' data is at levels %v, expected %d", got, want)
	}
	u.load.more(200)
}

// refuses checks that an earlier release refuses to start with a node's newer data, and
// does not change the data.
func (u *upgrade) refuses(program string) {
	u.t.Helper()
	n := u.nodes[2]
	u.stop(n)
	before := u.levels()
	args := slices.DeleteFunc(slices.Clone(u.of[n].spec.Args), func(a string) bool { return a == "--parent-pipe" })
	out, err := exec.Command(program, args...).CombinedOutput()
	if err == nil || !strings.Contains(string(out), "of format") {
		u.t.Errorf("%s with later data: %v\n%s", filepath.Base(program), err, out)
	}
	if after := u.levels(); !slices.Equal(before, after) {
		u.t.Errorf("the refused release has changed the levels from %v to %v", before, after)
	}
	u.start(n)
	u.settled()
	u.checkMixed(n)
}

// pluginsWorkWith checks that a diarchy program can run a Python plugin that was written
// for another release. TestUpgraded_releases_procedure checks the same for Go plugins.
func pluginsWorkWith(t *testing.T, program, plugin string) {
	t.Helper()
	if err := exec.Command("/usr/bin/python3", "-c", "import grpc, google.protobuf").Run(); err != nil {
		t.Logf("plugins in Python are not checked without Debian's python3-grpcio and python3-protobuf: %v", err)
		return
	}
	path, err := filepath.Abs(plugin)
	corpus := filepath.Join(t.TempDir(), "commands")
	if err == nil {
		err = os.WriteFile(corpus, []byte(`{"name": "apples", "by": 3}`), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	args := []string{"plugin", "verify", "--n", "200", "--check", "restore-replaces", "--corpus", corpus, "--env", "PYTHONPATH=" + filepath.Dir(path), path}
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		t.Errorf("%s with %s: %v\n%s", filepath.Base(program), plugin, err, out)
	}
}

func shortDir(t *testing.T) string {
	t.Helper()
	dir, err := shorttemp.Mkdir("releases")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}
