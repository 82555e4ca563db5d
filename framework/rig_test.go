package framework_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	. "github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
)

// notes is a machine that stores every command. Its answer is how many it has stored
// so far.
type notes struct {
	fsm.Base
	mu   sync.Mutex
	kept [][]byte
}

func (m *notes) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "notes", Version: "1"}, nil
}

func (m *notes) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	for i, e := range b.Entries {
		m.kept = append(m.kept, bytes.Clone(e.Data))
		results[i] = fsm.Result{Value: fmt.Appendf(nil, "%d", len(m.kept))}
	}
	return nil
}

func (m *notes) Query(context.Context, fsm.Query) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return bytes.Join(m.kept, []byte(" ")), nil
}

type notesSnapshot [][]byte

func (s notesSnapshot) Release() {}
func (s notesSnapshot) WriteTo(w io.Writer) (int64, error) {
	var b []byte
	for _, k := range s {
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(k))), k...)
	}
	n, err := w.Write(b)
	return int64(n), err
}

func (m *notes) Snapshot(context.Context) (fsm.Snapshot, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return notesSnapshot(slices.Clone(m.kept)), nil
}

func (m *notes) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	b, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.kept = nil
	for len(b) >= 4 {
		n := int(binary.LittleEndian.Uint32(b))
		m.kept = append(m.kept, bytes.Clone(b[4:4+n]))
		b = b[4+n:]
	}
	return nil
}

// rig is a cluster in a bubble, whose groups run the machine "notes". A test may change
// driver, tune and log before it starts a node.
type rig struct {
	t       *testing.T
	cluster *noderig.Cluster
	dir     string
	driver  engine.Driver
	tune    func(*NodeConfig)
	log     *slog.Logger
}

type rigNode struct {
	*Node
	member *inprocess.Member
	name   string
	dir    string
	id     engine.NodeID
}

func newRig(t *testing.T, driver engine.Driver) *rig {
	c := noderig.New(t)
	r := &rig{t: t, cluster: c, dir: c.Dir, driver: driver}
	if os.Getenv("DIARCHY_TEST_LOG") != "" {
		r.log = slog.New(slog.NewTextHandler(t.Output(), nil))
	}
	return r
}

func (r *rig) ctx(d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), d)
	r.t.Cleanup(cancel)
	return ctx
}

// miss makes gossip report a node as failed.
func (r *rig) miss(n *rigNode) {
	for _, m := range r.cluster.Running() {
		m.Miss(n.member)
	}
}

// start starts a node from its directory, at a new address each time.
func (r *rig) start(name string) *rigNode {
	r.t.Helper()
	n, err := r.tryStart(name, filepath.Join(r.dir, name))
	if err != nil {
		r.t.Fatalf("start %s: %v", name, err)
	}
	return n
}

func (r *rig) tryStart(name, dir string) (*rigNode, error) {
	c := NodeConfig{
		Name: name, DataDir: dir, Engines: map[string]engine.Driver{"raft": r.driver},
		Machines: func(_, m string) (fsm.Factory, error) {
			if m != "builtin:notes" {
				return nil, fmt.Errorf("there is no machine %q", m)
			}
			return func(context.Context) (fsm.Machine, error) { return &notes{}, nil }, nil
		},
		ClientAddr: "client-of-" + name, Version: "test",
		Tick: 100 * time.Millisecond, CallTimeout: time.Second, LeaderWait: 2 * time.Second, Logger: r.log,
	}
	if r.tune != nil {
		r.tune(&c)
	}
	m, err := r.cluster.Start(r.t.Context(), c, streamnet.NewFaults())
	if err != nil {
		return nil, err
	}
	return &rigNode{Node: m.Node, member: m, name: name, dir: dir, id: m.Info.ID}, nil
}

func (r *rig) stop(name string) {
	r.t.Helper()
	running := r.cluster.Running()
	r.cluster.Stop(running[slices.IndexFunc(running, func(m *inprocess.Member) bool { return m.Info.Name == name })])
}

// form starts nodes n1 to nN and forms a cluster of them.
func (r *rig) form(count int) (nodes []*rigNode) {
	r.t.Helper()
	for i := range count {
		nodes = append(nodes, r.start(fmt.Sprintf("n%d", i+1)))
	}
	r.cluster.Form()
	return nodes
}

func (r *rig) registered(n *rigNode) {
	r.t.Helper()
	if err := n.AwaitRegistered(r.ctx(15 * time.Second)); err != nil {
		r.t.Fatalf("%s is not registered: %v", n.name, err)
	}
}

func (r *rig) eventually(what string, ok func() bool) {
	r.t.Helper()
	eventually.True(r.t, what, ok)
}

func (r *rig) create(n *rigNode, name string, replicas int) service.GroupInfo {
	r.t.Helper()
	info, err := n.CreateGroup(r.ctx(15*time.Second), service.GroupSpec{Name: name, Machine: "builtin:notes", Replicas: replicas})
	if err != nil {
		r.t.Fatalf("create %s: %v", name, err)
	}
	return info
}

// propose executes a command exactly once. It retries, because the group may be between
// two leaders.
func (r *rig) propose(n *rigNode, group, data string) service.Receipt {
	r.t.Helper()
	ctx := r.ctx(20 * time.Second)
	var id service.SessionID
	_, _ = rand.Read(id[:])
	c := service.Command{Data: []byte(data), Session: service.Session{ID: id, Seq: 1}}
	err := n.OpenSession(ctx, group, id, service.SessionOptions{})
	for {
		var out service.Receipt
		if err == nil {
			if out, err = n.Propose(ctx, group, c); err == nil {
				return out
			}
		}
		if ctx.Err() != nil {
			r.t.Fatalf("propose %q to %s through %s: %v", data, group, n.name, err)
		}
		time.Sleep(20 * time.Millisecond)
		err = n.OpenSession(ctx, group, id, service.SessionOptions{})
	}
}

func (r *rig) read(n *rigNode, group string) string {
	r.t.Helper()
	a, err := n.Query(r.ctx(15*time.Second), group, service.ReadQuery{})
	if err != nil {
		r.t.Fatalf("query %s through %s: %v", group, n.name, err)
	}
	return string(a.Value)
}
