package archive_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/programs"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/app/archive"
	"github.com/diarchy/diarchy/internal/app/backup"
	"github.com/diarchy/diarchy/internal/base/flow/notify"
	"github.com/diarchy/diarchy/internal/lab/inprocess"
	"github.com/diarchy/diarchy/internal/node/replica"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/internal/testkit/memstore"
	"github.com/diarchy/diarchy/internal/testkit/noderig"
	"github.com/diarchy/diarchy/internal/testkit/signed"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/server"
	"github.com/diarchy/diarchy/vsrengine"
	"github.com/prometheus/client_golang/prometheus"
)

// list is a machine that keeps its commands, each with the version that has executed it. It throws on "throw".
type list struct {
	fsm.Base
	version string
	rig     *rig
	mu      sync.Mutex
	items   []string
}

func (m *list) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "list", Version: m.version, Process: m.rig.process.Load()}, nil
}

func (m *list) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	if held := m.rig.held.Load(); held != nil {
		<-*held
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rig.longestBatch.Store(max(m.rig.longestBatch.Load(), int64(len(b.Entries))))
	for i, e := range b.Entries {
		if string(e.Data) == "throw" {
			return &fsm.Crash{Source: fsm.InCommand, Cause: fsm.ByException, Command: e.Index, Text: "thrown"}
		}
		m.items = append(m.items, strings.TrimSpace(string(e.Data))+"@"+m.version)
		results[i].Value = fmt.Append(nil, len(m.items), m.rig.otherBuild.Load())
	}
	return nil
}

func (m *list) Query(context.Context, fsm.Query) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return []byte(strings.Join(m.items, " ")), nil
}

func (m *list) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(m.items) }

func (m *list) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.items, err = fsm.RestoreJSON[[]string](r); len(m.items) > 0 && m.rig.cannotLoad.Load() {
		return errors.New("it cannot load its own state")
	}
	return err
}

// rig has the group "g" on three nodes, each with a writer.
type rig struct {
	t       *testing.T
	ctx     context.Context
	engine  string
	store   memstore.Store
	pace    archive.Pace
	cluster *noderig.Cluster
	nodes   []*node
	copies  int

	signers      atomic.Pointer[programs.Signers]
	process      atomic.Pointer[fsm.Process]   // of the machines that start
	removed      atomic.Pointer[string]        // a machine that the nodes lack
	held         atomic.Pointer[chan struct{}] // Apply waits until it is closed
	otherBuild   atomic.Bool
	cannotLoad   atomic.Bool // a state that is not empty
	longestBatch atomic.Int64
}

type node struct {
	*inprocess.Member
	cutOff  atomic.Bool // from the store
	metrics archive.Metrics
	writer  *archive.Writer
	stop    func()
}

// testPace adds no state by itself, and its segments are so small that the spool has files.
var testPace = archive.Pace{
	Every: time.Second, PieceBytes: 8 << 10, LogBytes: 1 << 30, Pieces: 1 << 30,
	Spool: replica.SpoolLimits{SegmentBytes: 2 << 10, Bytes: 1 << 20},
}

const deployer = signed.Key("ann")

// shortLogs are the options with which the engines keep little before their snapshots.
var shortLogs = map[string]map[string]string{"raft": {"trailing_logs": "0"}, "vsr": nil}

func onEachEngine(t *testing.T, pace archive.Pace, test func(*testing.T, *rig)) {
	for name := range shortLogs {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, memstore.New(), pace)
				r.engine = name
				eventually.NoError(t, "the group is created", func() error {
					_, err := r.node().CreateGroup(r.ctx, service.GroupSpec{
						Name: "g", Engine: name, Options: shortLogs[name], Machine: "plugin:list@1", Replicas: 3, OnCrash: service.Skip, Limits: service.Limits{CommandBytes: 4000},
					})
					return err
				})
				r.rest()
				test(t, r)
			})
		})
	}
}

func newRig(t *testing.T, store memstore.Store, pace archive.Pace) *rig {
	r := openRig(t, store, pace, t.TempDir(), nil)
	r.cluster.Form()
	return r
}

// openRig starts the nodes whose directories are in the given one.
func openRig(t *testing.T, store memstore.Store, pace archive.Pace, dir string, process *fsm.Process) *rig {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
	t.Cleanup(cancel)
	r := &rig{t: t, ctx: ctx, store: store, pace: pace, cluster: noderig.New(t)}
	r.cluster.Dir = dir
	r.process.Store(process)
	r.signers.Store(new(deployer.Allowed("list*")))
	for i := range 3 {
		n := &node{Member: r.cluster.Serve(framework.NodeConfig{
			Name: fmt.Sprint("n", i+1), DataDir: filepath.Join(dir, fmt.Sprint("n", i+1)),
			Engines: map[string]engine.Driver{"raft": raftengine.Driver(), "vsr": vsrengine.Driver()},
			// With the default, the logs would keep what the store lacks, and outrunLogs could not cut them.
			Snapshots: replica.SnapshotPolicy{Entries: 100_000},
			Machines: func(_, machine string) (fsm.Factory, error) {
				if removed := r.removed.Load(); removed != nil && *removed == machine {
					return nil, engine.ErrInvalid.Because("no such plugin")
				}
				return func(context.Context) (fsm.Machine, error) {
					return &list{version: machine[len(machine)-1:], rig: r}, nil
				}, nil
			},
			Deploy: framework.DeployConfig{
				Signers: func() (programs.Signers, error) { return *r.signers.Load(), nil },
				Start: func(_ context.Context, _ string, b programs.Bundle) (fsm.Machine, error) {
					return &list{version: b.Version, rig: r}, nil
				},
			},
		}, server.Config{Version: "test"})}
		r.nodes = append(r.nodes, n)
		r.write(n, store)
		t.Cleanup(func() { n.stop() })
	}
	return r
}

// write starts a node's writer.
func (r *rig) write(n *node, store memstore.Store) {
	n.writer = &archive.Writer{
		Node: n.Node, Pace: r.pace, Ignores: backup.IsScratch, Metrics: &n.metrics, Logger: slog.New(slog.DiscardHandler),
		Open: func() (archive.Store, error) { return store.While(func() bool { return !n.cutOff.Load() }), nil },
	}
	n.stop = notify.Go(context.Background(), n.writer.Run)
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) node() *framework.Node { return r.cluster.Running()[0].Node }

// rest lets the replicas compare their digests, and the writers ship everything and record that.
func (r *rig) rest() { time.Sleep(20 * time.Second) }

func (r *rig) leader() (leader *node) {
	r.t.Helper()
	eventually.True(r.t, "g has a leader", func() bool {
		s, _ := r.node().GroupStatus(r.ctx, "g")
		i := slices.IndexFunc(r.nodes, func(n *node) bool { return n.Info.ID == s.Leader && slices.Contains(r.cluster.Running(), n.Member) })
		if i >= 0 {
			leader = r.nodes[i]
		}
		return i >= 0
	})
	return leader
}

// propose returns the number of the last command.
func (r *rig) propose(commands ...string) (number uint64) {
	r.t.Helper()
	for _, c := range commands {
		receipt, err := r.node().Propose(r.ctx, "g", service.Command{Data: []byte(c)})
		r.must(err)
		number = receipt.Token.Number
	}
	return number
}

// outrunLogs commits more than the engines keep.
func (r *rig) outrunLogs() {
	r.t.Helper()
	before := r.leader()
	from, _ := before.Node.LocalStatus("g")
	eventually.True(r.t, "the logs are cut", func() bool {
		r.propose(slices.Repeat([]string{"f" + strings.Repeat(" ", 2000)}, 20)...)
		time.Sleep(50 * time.Millisecond)
		cut := true
		for _, m := range r.cluster.Running() {
			_, err := m.Node.TakeSnapshot(r.ctx, "g")
			s, _ := m.Node.LocalStatus("g")
			cut = cut && err == nil && s.First > from.Last+1
		}
		return cut
	})
}

func (r *rig) state(group string) string {
	r.t.Helper()
	a, err := r.node().Query(r.ctx, group, service.ReadQuery{})
	r.must(err)
	return string(a.Value)
}

func (r *rig) archive() archive.Archive {
	return archive.Archive{Store: r.store, Cluster: r.node().Cluster()}
}

func number(n uint64) service.Until { return service.Until{Number: &n} }

// now returns a time between two commands.
func now() service.Until {
	time.Sleep(time.Millisecond)
	defer time.Sleep(time.Millisecond)
	return service.Until{Time: time.Now().UnixNano()}
}

var latest service.Until

// restore restores "g" of an archive under a new name.
func (r *rig) restore(a archive.Archive, until service.Until, anyVersion bool) (out backup.Outcome, _ error) {
	r.copies++
	all, err := backup.RestoreUntil(r.ctx, r.node(), backup.Moment{Archive: a, Until: until}, backup.RestoreOptions{
		Only: []string{"g"}, As: fmt.Sprint("copy", r.copies), TempDir: r.t.TempDir(), AnyVersion: anyVersion,
	})
	if err != nil {
		return out, err
	} else if out = all[0]; out.Result != backup.Restored {
		return out, errors.New(out.Why)
	}
	return out, nil
}

func (r *rig) expect(until service.Until, want string) backup.Outcome {
	r.t.Helper()
	out, err := r.restore(r.archive(), until, false)
	if err != nil {
		r.t.Fatalf("until %s: %v", until, err)
	}
	if got := r.state(out.Name); got != want {
		r.t.Fatalf("until %s: %q, expected %q", until, got, want)
	}
	r.must(r.node().DestroyGroup(r.ctx, out.Name, out.Name))
	return out
}

// expectRefusal also checks that no group was created.
func (r *rig) expectRefusal(until service.Until, words ...string) {
	r.t.Helper()
	_, err := r.restore(r.archive(), until, false)
	for _, w := range words {
		if err == nil || !strings.Contains(err.Error(), w) {
			r.t.Fatalf("until %s: %v; expected %q", until, err, w)
		}
	}
	if _, err := r.node().GroupStatus(r.ctx, fmt.Sprint("copy", r.copies)); !errors.Is(err, engine.ErrNoSuchGroup) {
		r.t.Fatalf("the refused restore has left a group: %v", err)
	}
}

// expectProblem checks that the cluster's only problem, but for its progress, is a lag with the given cause, or for "" that it has none.
func (r *rig) expectProblem(cause string) {
	r.t.Helper()
	h, err := r.node().ClusterHealth(r.ctx)
	r.must(err)
	p := slices.DeleteFunc(h.Problems, func(p service.Problem) bool { return cause != "" && p.Name == "archive-faulty" })
	if cause == "" && len(p) > 0 || cause != "" && (h.Well || len(p) != 1 || p[0].Name != "archive-lags" || !strings.Contains(p[0].Text, cause)) {
		r.t.Errorf("problems: %+v, expected the cause %q", p, cause)
	}
}

func (r *rig) spans() []archive.Span {
	r.t.Helper()
	all, err := r.archive().Spans(r.ctx)
	r.must(err)
	return slices.DeleteFunc(all, func(s archive.Span) bool { return s.Group != "g" })
}

// keys returns the objects of "g" in one of its folders.
func (r *rig) keys(folder string) []string {
	return slices.DeleteFunc(r.store.Keys("/groups/g_"), func(key string) bool { return !strings.Contains(key, "/"+folder+"/") })
}

func (r *rig) states() []string {
	return slices.DeleteFunc(r.keys("states"), func(key string) bool { return strings.Contains(key, "-due-") })
}

// metric returns the highest value that a node has for a metric of "g", or of no group.
func (r *rig) metric(name string) (most float64) {
	r.t.Helper()
	for _, n := range r.nodes {
		registry := prometheus.NewRegistry()
		registry.MustRegister(&n.metrics)
		families, err := registry.Gather()
		r.must(err)
		for _, f := range families {
			for _, m := range f.Metric {
				if f.GetName() == name && (len(m.Label) == 0 || m.Label[0].GetValue() == "g") {
					most = max(most, m.GetGauge().GetValue(), m.GetCounter().GetValue())
				}
			}
		}
	}
	return most
}

func (r *rig) deploy(version string) {
	r.t.Helper()
	bundle, machine := deployer.Bundle("list", version, "program "+version)
	_, err := r.node().PutProgram(r.ctx, "g", "", bytes.NewReader(bundle))
	r.must(err)
	_, err = r.node().Upgrade(r.ctx, "g", machine, service.UpgradeOptions{})
	r.must(err)
}
