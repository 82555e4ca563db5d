package embedding

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/certs"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	if err := os.Chdir("../../.."); err != nil {
		panic(err)
	}
	slog.SetDefault(slog.New(slog.DiscardHandler))
	// A probe that is under way outlives memberlist's Shutdown, until its own timeout.
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}

// tally counts how often each command is executed, and answers with that count.
type tally struct {
	fsm.Base
	fsm.Typed[string, int]
	mu    sync.Mutex
	times map[string]int
}

func newTally(context.Context) (fsm.Machine, error) {
	m := &tally{times: map[string]int{}}
	m.Locker = &m.mu
	m.Handle = func(_ fsm.Entry, command string) (int, error) {
		m.times[command]++
		return m.times[command], nil
	}
	return m, nil
}

func (m *tally) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "tally", Version: "1"}, nil
}

func (m *tally) Query(context.Context, fsm.Query) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return json.Marshal(m.times)
}

func (m *tally) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(m.times) }

func (m *tally) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	times, err := fsm.RestoreJSON[map[string]int](r)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.times = times
	return err
}

func config(dir, name string, nodes int, join ...string) diarchy.Config {
	return diarchy.Config{
		Name: name, Dir: filepath.Join(dir, name), Gossip: "127.0.0.1:0", Join: join, Nodes: nodes,
		Machines: map[string]fsm.Factory{"tally": newTally},
	}
}

func open(t *testing.T, c diarchy.Config) *diarchy.Node {
	t.Helper()
	n, err := diarchy.Open(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Errorf("close %s: %v", c.Name, err)
		}
	})
	return n
}

func within(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// writers are goroutines that propose commands. Each stops when the test stops all
// writers, or when its node is closed. Writers report each command that was answered.
type writers struct {
	t        *testing.T
	ctx      context.Context
	answered chan string
	stop     chan struct{}
	wg       sync.WaitGroup
}

func (w *writers) start(n *diarchy.Node, run string, spec diarchy.GroupSpec) {
	w.t.Helper()
	g, err := diarchy.OpenGroup[string, int](w.ctx, n, spec)
	if err != nil {
		w.t.Fatal(err)
	}
	for i := range 4 {
		w.wg.Go(func() {
			for k := 0; ; k++ {
				command := fmt.Sprintf("%s/%s/%d/%d", spec.Name, run, i, k)
				times, err := g.Propose(w.ctx, command)
				if errors.Is(err, engine.ErrStopped) && engine.HappenedOf(err) == engine.No {
					return
				}
				if err != nil || times != 1 {
					w.t.Errorf("%s was executed %d times, %v", command, times, err)
					return
				}
				select {
				case w.answered <- command:
				case <-w.stop:
					return
				}
			}
		})
	}
}

func TestNodeRestartsUnderLoad_extended(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a := open(t, config(dir, "a", 3))
	nodes := []*diarchy.Node{a, open(t, config(dir, "b", 3, a.Addr())), open(t, config(dir, "c", 3, a.Addr()))}

	w := &writers{t: t, ctx: within(t), answered: make(chan string), stop: make(chan struct{})}
	engines := []string{"raft", "vsr"}
	for i, n := range nodes {
		for _, engine := range engines {
			w.start(n, fmt.Sprint("node", i), diarchy.GroupSpec{Name: engine, Engine: engine, Machine: "tally"})
		}
	}
	written := map[string]bool{}
	read := func(until <-chan struct{}, least int) {
		for until != nil || least > 0 {
			select {
			case command := <-w.answered:
				written[command] = true
				least--
			case <-until:
				until = nil
			case <-w.ctx.Done():
				t.Fatal("no command was answered in time")
			}
		}
	}
	read(nil, 200)
	closed := make(chan struct{})
	leader := leaderOf(w.ctx, t, nodes, "vsr")
	go func() {
		defer close(closed)
		if err := nodes[leader].Close(); err != nil {
			t.Error(err)
		}
	}()
	read(closed, 200)
	name := string("abc"[leader])
	again := open(t, config(dir, name, 3, nodes[(leader+1)%3].Addr()))
	opened := make(chan struct{})
	go func() {
		defer close(opened)
		for _, engine := range engines {
			w.start(again, "again", diarchy.GroupSpec{Name: engine}) // the existing group provides the other settings
		}
	}()
	read(opened, 200)
	close(w.stop)
	w.wg.Wait()

	for _, engine := range engines {
		g, err := diarchy.OpenGroup[string, int](w.ctx, again, diarchy.GroupSpec{Name: engine})
		if err != nil {
			t.Fatal(err)
		}
		times := map[string]int{}
		if err := g.Query(w.ctx, nil, &times); err != nil {
			t.Fatal(err)
		}
		for command, n := range times {
			if n != 1 {
				t.Errorf("%s was executed %d times", command, n)
			}
			delete(written, command)
		}
	}
	for command := range maps.Keys(written) {
		t.Errorf("%s was answered but the machine does not have it", command)
	}
}

func leaderOf(ctx context.Context, t *testing.T, nodes []*diarchy.Node, group string) (leader int) {
	t.Helper()
	eventually.True(t, "group "+group+" has a leader", func() bool {
		s, err := nodes[0].Framework().GroupStatus(ctx, group)
		leader = slices.IndexFunc(nodes, func(n *diarchy.Node) bool { return n.Framework().ID() == s.Leader })
		return err == nil && leader >= 0
	})
	return leader
}

func TestNodesAuthenticateByCertificate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ca := certs.Pair{Cert: filepath.Join(dir, "ca.pem"), Key: filepath.Join(dir, "ca-key.pem")}
	if err := certs.CreateCA(ca, certs.CAOptions{}); err != nil {
		t.Fatal(err)
	}
	withTLS := func(c diarchy.Config) diarchy.Config {
		pair := certs.Pair{Cert: filepath.Join(dir, c.Name+".pem"), Key: filepath.Join(dir, c.Name+"-key.pem")}
		if err := certs.CreateLeaf(ca, pair, certs.LeafOptions{Identity: certs.Identity{Role: certs.RoleNode, Name: c.Name}}); err != nil {
			t.Fatal(err)
		}
		c.TLS = diarchy.TLS{CAFile: ca.Cert, CertFile: pair.Cert, KeyFile: pair.Key}
		return c
	}
	ctx := within(t)
	a := open(t, withTLS(config(dir, "a", 2)))
	b := open(t, withTLS(config(dir, "b", 2, a.Addr())))
	for i, n := range []*diarchy.Node{a, b} {
		g, err := diarchy.OpenGroup[string, int](ctx, n, diarchy.GroupSpec{Name: "tally", Engine: "vsr"})
		if err != nil {
			t.Fatal(err)
		}
		if times, err := g.Propose(ctx, fmt.Sprint(i)); times != 1 || err != nil {
			t.Fatalf("executed %d times, %v", times, err)
		}
	}
	conn, err := tls.Dial("tcp", a.Framework().Self().PeerAddr, &tls.Config{InsecureSkipVerify: true}) // the test itself checks the certificate's name
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if name, err := certs.RequireNode(conn.ConnectionState().PeerCertificates[0]); name != "a" || err != nil {
		t.Errorf("node a shows the certificate of %q, %v", name, err)
	}
}

func TestConfigErrorsSayWhatToDo(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	for want, change := range map[string]func(*diarchy.Config){
		"Config.Name is not set":                  func(c *diarchy.Config) { c.Name = "" },
		"Config.Dir is not set":                   func(c *diarchy.Config) { c.Dir = "" },
		"Config.Machines is empty":                func(c *diarchy.Config) { c.Machines = nil },
		"Config.Gossip = \"here\": expected":      func(c *diarchy.Config) { c.Gossip = "here" },
		"is in use by another program":            func(c *diarchy.Config) { c.Gossip = taken.Addr().String() },
		"Config.Peer: listen tcp":                 func(c *diarchy.Config) { c.Peer = taken.Addr().String() },
		"beyond loopback without TLS":             func(c *diarchy.Config) { c.Gossip = "0.0.0.0:0" },
		"Config.Peer = \":0\" is beyond loopback": func(c *diarchy.Config) { c.Peer = ":0" },
		"Config.TLS.CAFile = \"missing\"":         func(c *diarchy.Config) { c.TLS.CAFile = "missing" },
		"Config.GossipKeyFile = ":                 func(c *diarchy.Config) { c.GossipKeyFile = "missing" },
		"Config.Join \"a:b:c\"":                   func(c *diarchy.Config) { c.Join = []string{"a:b:c"} },
	} {
		c := config(t.TempDir(), "a", 1)
		change(&c)
		n, err := diarchy.Open(t.Context(), c)
		if err == nil {
			t.Errorf("expected the error %q, but the node opened", want)
			_ = n.Close()
		} else if !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %q, and should contain %q", err, want)
		}
	}
}

func TestOpenGroupTimeoutSaysWhatIsMissing(t *testing.T) {
	n := open(t, config(t.TempDir(), "a", 3))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := diarchy.OpenGroup[string, int](ctx, n, diarchy.GroupSpec{Name: "tally"})
	if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "waiting for") && !strings.Contains(err.Error(), "no cluster has been formed yet") {
		t.Error(err)
	}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	_, err = diarchy.OpenGroup[string, int](t.Context(), n, diarchy.GroupSpec{Name: "tally"})
	if !errors.Is(err, engine.ErrStopped) {
		t.Errorf("OpenGroup on a closed node: %v", err)
	}
}

// A handle remembers the window of the group that it was opened for.
func TestGroupCreatedAgainWithASmallerWindow(t *testing.T) {
	n, ctx := open(t, config(t.TempDir(), "n1", 1)), within(t)
	spec := diarchy.GroupSpec{Name: "counts", Machine: "tally"}
	g, err := diarchy.OpenGroup[string, int](ctx, n, spec)
	if err != nil {
		t.Fatal(err)
	}
	status, err := n.Framework().GroupStatus(ctx, spec.Name)
	if err == nil {
		err = n.Framework().DestroyGroup(ctx, spec.Name, spec.Name)
	}
	if status.Limits.SessionWindow = 1; err == nil {
		_, err = n.Framework().CreateGroup(ctx, status.GroupSpec)
	}
	if err != nil {
		t.Fatal(err)
	}
	var writing sync.WaitGroup
	for i := range 6 {
		writing.Go(func() {
			if _, err := g.Propose(ctx, fmt.Sprint(i)); err != nil {
				t.Error(err)
			}
		})
	}
	writing.Wait()
}

func TestACopyOfARunningNodeCloses(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	a := open(t, config(dir, "a", 2))
	b := open(t, config(dir, "b", 2, a.Addr()))
	original, clone := config(dir, "b", 2, a.Addr()), config(t.TempDir(), "b", 2, a.Addr())
	eventually.True(t, "b has made a mark", func() bool {
		stored, _ := os.ReadFile(filepath.Join(original.Dir, "lineage.json"))
		return strings.Contains(string(stored), `"starts"`)
	})
	if err := errors.Join(b.Close(), os.CopyFS(clone.Dir, os.DirFS(original.Dir)), os.Chmod(clone.Dir, 0o700)); err != nil {
		t.Fatal(err)
	}
	if _, err := diarchy.OpenGroup[string, int](within(t), open(t, original), diarchy.GroupSpec{Name: "tally", Machine: "tally"}); err != nil {
		t.Fatal(err)
	}
	open(t, clone)
	eventually.NoError(t, "the clone gives its directory up, which then does not open", func() error {
		_, err := diarchy.Open(t.Context(), clone)
		if err == nil {
			t.Fatal("the clone has opened again")
		} else if !strings.Contains(err.Error(), "is a copy") {
			return err
		}
		return nil
	})
}
