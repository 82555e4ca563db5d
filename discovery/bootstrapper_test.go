package discovery

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/storage"
)

// The type "acted" records the Form and Join calls of one node.
type acted struct {
	mu     sync.Mutex
	formed [][]engine.NodeID
	joined []engine.UUID
	fail   error
}

func (a *acted) form(_ context.Context, c engine.UUID, ids []engine.NodeID) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.fail != nil {
		return a.fail
	}
	a.formed = append(a.formed, ids)
	return nil
}

func (a *acted) join(_ context.Context, c engine.UUID) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.fail != nil {
		return a.fail
	}
	a.joined = append(a.joined, c)
	return nil
}

func bootstrap(t *testing.T, p *Pool, dir string, expect int) (*Bootstrapper, *acted) {
	t.Helper()
	a := &acted{}
	b, err := StartBootstrap(BootstrapConfig{
		Pool: p, ID: p.cfg.ID, Dir: dir, Expect: expect, Settle: 200 * time.Millisecond, Form: a.form, Join: a.join,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Close)
	return b, a
}

func done(t *testing.T, b *Bootstrapper) BootstrapStatus {
	t.Helper()
	select {
	case <-b.Done():
	case <-time.After(eventually.Patience):
		t.Fatalf("not in a cluster: %+v", b.Status())
	}
	return b.Status()
}

func says(t *testing.T, b *Bootstrapper, text string) {
	t.Helper()
	shows(t, "it says "+text, func() (bool, string) {
		s := b.Status()
		return strings.Contains(s.Complaint+s.Waiting, text), fmt.Sprintf("%+v", s)
	})
}

func sortedIDs(pools ...*Pool) []engine.NodeID {
	var out []engine.NodeID
	for _, p := range pools {
		out = append(out, p.cfg.ID)
	}
	slices.Sort(out)
	return out
}

// Four nodes with bootstrap_expect 3 start in two partitions of two, and no cluster may
// form. When the partitions connect, exactly one cluster of three nodes forms, and the
// fourth node joins it. A node that starts later joins it too.
func TestBootstrapWithPartialViews(t *testing.T) {
	link := filepath.Join(t.TempDir(), "link")
	writeFile(t, link, "")
	n1 := start(t, config("n1"))
	n2 := start(t, config("n2", n1))
	n3 := start(t, config("n3"))
	c4 := config("n4", n3)
	c4.Join = append(c4.Join, "file://"+link)
	n4 := start(t, c4)
	pools := []*Pool{n1, n2, n3, n4}
	var bs []*Bootstrapper
	var as []*acted
	for _, p := range pools {
		b, a := bootstrap(t, p, t.TempDir(), 3)
		bs, as = append(bs, b), append(as, a)
	}
	for _, b := range bs {
		says(t, b, "2 of 3")
	}
	writeFile(t, link, n1.gossipAddr()+"\n")

	ids := sortedIDs(pools...)
	var cluster engine.UUID
	for i, b := range bs {
		s := done(t, b)
		if i == 0 {
			cluster = s.Cluster
		}
		if s.Cluster != cluster || s.Phase != PhaseFormed {
			t.Errorf("%s is in %+v, n1 in %s", pools[i].cfg.Name, s, cluster)
		}
	}
	forms := 0
	for i, a := range as {
		for _, set := range a.formed {
			forms++
			if len(set) != 3 || !slices.IsSorted(set) || !slices.Contains(set, pools[i].cfg.ID) || clusterOfSet(uuids(t, set)) != cluster {
				t.Errorf("%s formed %v", pools[i].cfg.Name, set)
			}
			for _, id := range set {
				if !slices.Contains(ids, id) {
					t.Errorf("%v contains an unknown node", set)
				}
			}
		}
		if len(a.formed) == 0 && (len(a.joined) != 1 || a.joined[0] != cluster) {
			t.Errorf("%s neither formed nor joined: %+v", pools[i].cfg.Name, a.joined)
		}
	}
	if forms != 3 {
		t.Errorf("%d nodes formed, expected 3", forms)
	}

	late := start(t, config("n5", n1))
	b, a := bootstrap(t, late, t.TempDir(), 3)
	if s := done(t, b); s.Cluster != cluster || len(a.joined) != 1 || len(a.formed) != 0 {
		t.Errorf("the late one: %+v, formed %v", s, a.formed)
	}
	shows(t, "n1 sees n2 in the cluster", func() (bool, string) {
		m := member(t, n1, "n2")
		return m.Cluster == cluster, m.Cluster.String()
	})
}

func uuids(t *testing.T, ids []engine.NodeID) (out []engine.UUID) {
	t.Helper()
	for _, id := range ids {
		u, err := engine.ParseUUID(string(id))
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, u)
	}
	return out
}

func TestBootstrapExpectDiffers(t *testing.T) {
	n1 := start(t, config("n1"))
	n2 := start(t, config("n2", n1))
	b1, a1 := bootstrap(t, n1, t.TempDir(), 2)
	b2, a2 := bootstrap(t, n2, t.TempDir(), 3)
	for i, b := range []*Bootstrapper{b1, b2} {
		says(t, b, "bootstrap_expect differs")
		if c := b.Status().Complaint; !strings.Contains(c, "is 2") && !strings.Contains(c, "2 on n1") || !strings.Contains(c, "3") || !strings.Contains(c, n1.gossipAddr()) || !strings.Contains(c, n2.gossipAddr()) {
			t.Errorf("node %d does not name both: %s", i+1, c)
		}
	}
	if len(a1.formed)+len(a2.formed) != 0 {
		t.Error("a cluster was formed")
	}
}

// A node stops after it has promised to form a cluster with another node, and returns at
// another address. The two must then form that cluster.
func TestBootstrapContinuesAfterARestart(t *testing.T) {
	n1 := start(t, config("n1"))
	conf := config("n2", n1)
	n2 := start(t, conf)
	d1, d2 := t.TempDir(), t.TempDir()
	set := uuids(t, sortedIDs(n1, n2))
	promised := Agreement{Phase: PhaseReady, Set: set}
	if err := promiseIn(storage.OS, d2).save(uuids(t, []engine.NodeID{n2.cfg.ID})[0], promised); err != nil {
		t.Fatal(err)
	}
	n2.Close()
	b1, a1 := bootstrap(t, n1, d1, 2)
	says(t, b1, "1 of 2")
	n2 = start(t, conf)
	b2, a2 := bootstrap(t, n2, d2, 2)
	if s1, s2 := done(t, b1), done(t, b2); s1.Cluster != clusterOfSet(set) || s2.Cluster != clusterOfSet(set) {
		t.Errorf("%+v, %+v", s1, s2)
	}
	if len(a1.formed) != 1 || len(a2.formed) != 1 {
		t.Errorf("formed %v and %v", a1.formed, a2.formed)
	}
	b2.Close()
	again, err := StartBootstrap(BootstrapConfig{Pool: n2, ID: n2.cfg.ID, Dir: d2, Expect: 2, Form: a2.form, Join: a2.join})
	if err != nil {
		t.Fatal(err)
	}
	defer again.Close()
	if s := done(t, again); s.Cluster != clusterOfSet(set) || len(a2.formed) != 1 {
		t.Errorf("after another start: %+v, formed %v", s, a2.formed)
	}
}

// Nodes tell each other by gossip that they are prepared, because full exchanges of state
// are too rare. memberlist's queue drops some of these updates if three nodes start
// together. The cluster must still form.
func TestClusterFormsByGossipAlone(t *testing.T) {
	for range 4 {
		var pools []*Pool
		for _, name := range []string{"a", "b", "c"} {
			c := patient(name, pools...)
			c.Timing.GossipInterval = 50 * time.Millisecond
			c.Timing.PushPullInterval, c.Timing.JoinMin, c.Timing.JoinMax, c.Timing.JoinSteady = time.Hour, time.Hour, time.Hour, time.Hour
			pools = append(pools, start(t, c))
		}
		var all []*Bootstrapper
		for _, p := range pools {
			b, _ := bootstrap(t, p, t.TempDir(), len(pools))
			all = append(all, b)
		}
		for _, b := range all {
			done(t, b)
		}
	}
}

// fakePool shows what a Bootstrapper publishes, and when.
type fakePool struct {
	mu       sync.Mutex
	meta     Meta
	others   []Member
	searched bool
	changed  chan struct{}
	onSet    func(Meta)
}

func newFakePool(self int) *fakePool {
	return &fakePool{meta: Meta{ID: testID(self)}, searched: true, changed: make(chan struct{})}
}

func (f *fakePool) Members() []Member {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]Member{{Name: "self", Self: true, Meta: f.meta}}, f.others...)
}

func (f *fakePool) Strangers() []Member { return nil }

func (f *fakePool) Changed() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed
}

func (f *fakePool) Searched() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.searched
}

func (f *fakePool) SetMeta(change func(*Meta)) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.meta)
	if _, err := f.meta.encode(); err != nil {
		return err
	}
	if f.onSet != nil {
		f.onSet(f.meta)
	}
	return nil
}

func (f *fakePool) update(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
	close(f.changed)
	f.changed = make(chan struct{})
}

func other(n, expect int, a Agreement) Member {
	return Member{Name: fmt.Sprintf("n%d", n), Meta: Meta{ID: testID(n), Expect: expect, Agreement: a, Cluster: a.Cluster}}
}

// Rule 1 of bootstrap.go: a promise is on disk before it is published.
func TestBootstrapPromisesAreDurableBeforeTheyArePublished(t *testing.T) {
	dir := t.TempDir()
	f := newFakePool(1)
	var published []Phase
	f.onSet = func(m Meta) {
		kept, err := promiseIn(storage.OS, dir).load(testID(1))
		if err != nil || !kept.equal(m.Agreement) {
			t.Errorf("published %+v while %+v, %v is on disk", m.Agreement, kept, err)
		}
		if n := len(published); n == 0 || published[n-1] != m.Agreement.Phase {
			published = append(published, m.Agreement.Phase)
		}
	}
	a := &acted{}
	b, err := StartBootstrap(BootstrapConfig{Pool: f, ID: engine.NodeID(testID(1).String()), Dir: dir, Expect: 2, Settle: -1, Form: a.form, Join: a.join})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	set := testIDs(1, 2)
	f.update(func() { f.others = []Member{other(2, 2, Agreement{})} })
	shows(t, "prepared", func() (bool, string) { s := b.Status(); return s.Phase == PhasePrepared, fmt.Sprint(s) })
	f.update(func() { f.others = []Member{other(2, 2, Agreement{Phase: PhasePrepared, Set: set})} })
	shows(t, "ready", func() (bool, string) { s := b.Status(); return s.Phase == PhaseReady, fmt.Sprint(s) })
	f.update(func() { f.others = []Member{other(2, 2, Agreement{Phase: PhaseReady, Set: set})} })
	done(t, b)
	b.Close()
	f.mu.Lock()
	defer f.mu.Unlock()
	if want := []Phase{PhaseNone, PhasePrepared, PhaseReady, PhaseFormed}; !slices.Equal(published, want) {
		t.Errorf("published %v, expected %v", published, want)
	}
}

// While the promise cannot be stored, the node publishes nothing and does not act.
func TestBootstrapWithABrokenDisk(t *testing.T) {
	dir := t.TempDir()
	f := newFakePool(1)
	f.others = []Member{other(2, 2, Agreement{Phase: PhasePrepared, Set: testIDs(1, 2)})}
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	a := &acted{}
	b, err := StartBootstrap(BootstrapConfig{Pool: f, ID: engine.NodeID(testID(1).String()), Dir: dir, Expect: 2, Settle: -1, Form: a.form, Join: a.join})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	says(t, b, "retrying")
	f.mu.Lock()
	if f.meta.Agreement.Phase != PhaseNone {
		t.Errorf("published %+v", f.meta.Agreement)
	}
	f.mu.Unlock()
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	shows(t, "the promise is stored once the disk works again", func() (bool, string) { s := b.Status(); return s.Phase == PhaseReady, fmt.Sprint(s) })
}

// If forming or joining the cluster fails, the node retries and keeps its promise.
func TestBootstrapRetriesFormAndJoin(t *testing.T) {
	f := newFakePool(1)
	f.others = []Member{other(2, 1, Agreement{Phase: PhaseFormed, Cluster: testID(9)})}
	a := &acted{fail: errors.New("not today")}
	b, err := StartBootstrap(BootstrapConfig{Pool: f, ID: engine.NodeID(testID(1).String()), Dir: t.TempDir(), Expect: 1, Form: a.form, Join: a.join})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	says(t, b, "not today")
	if s := b.Status(); s.Phase != PhaseNone {
		t.Errorf("%+v", s)
	}
	a.mu.Lock()
	a.fail = nil
	a.mu.Unlock()
	if s := done(t, b); s.Cluster != testID(9) || s.Complaint != "" {
		t.Errorf("%+v", s)
	}
}

// The node does nothing until all join addresses have been tried once, because one may
// lead to an existing cluster.
func TestBootstrapWaitsForTheSearch(t *testing.T) {
	f := newFakePool(1)
	f.searched = false
	a := &acted{}
	b, err := StartBootstrap(BootstrapConfig{Pool: f, ID: engine.NodeID(testID(1).String()), Dir: t.TempDir(), Expect: 1, Settle: -1, Form: a.form, Join: a.join})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	says(t, b, "first search for other nodes")
	f.update(func() {
		f.searched = true
		f.others = []Member{other(2, 1, Agreement{Phase: PhaseFormed, Cluster: testID(9)})}
	})
	if s := done(t, b); s.Cluster != testID(9) || len(a.formed) != 0 {
		t.Errorf("%+v, formed %v", s, a.formed)
	}
}

func TestBootstrapOfANodeThatHasACluster(t *testing.T) {
	f := newFakePool(1)
	a := &acted{}
	b, err := StartBootstrap(BootstrapConfig{Pool: f, ID: engine.NodeID(testID(1).String()), Dir: t.TempDir(), Expect: 3, Cluster: testID(9), Form: a.form, Join: a.join})
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close()
	done(t, b)
	if f.meta.Cluster != testID(9) || len(a.formed)+len(a.joined) != 0 {
		t.Errorf("published %+v, acted %+v", f.meta, a)
	}
}

func TestPromiseFile(t *testing.T) {
	dir := t.TempDir()
	f := promiseIn(storage.OS, dir)
	if a, err := f.load(testID(1)); err != nil || a.Phase != PhaseNone {
		t.Fatalf("no file: %+v, %v", a, err)
	}
	for _, a := range []Agreement{
		{}, {Phase: PhasePrepared, Set: testIDs(1, 2)}, {Phase: PhaseReady, Set: testIDs(1, 2)}, {Phase: PhaseFormed, Cluster: testID(9)},
	} {
		if err := f.save(testID(1), a); err != nil {
			t.Fatal(err)
		}
		if got, err := f.load(testID(1)); err != nil || !got.equal(a) {
			t.Errorf("%+v became %+v, %v", a, got, err)
		}
	}
	if err := f.save(testID(1), Agreement{Phase: PhaseReady, Set: testIDs(1, 2)}); err != nil {
		t.Fatal(err)
	}
	good, _ := os.ReadFile(f.path)
	flipped := slices.Clone(good)
	flipped[strings.Index(string(good), "02000000")+1] = '3'
	for name, c := range map[string]struct {
		content []byte
		node    engine.UUID
		says    string
	}{
		"empty":         {nil, testID(1), "damaged"},
		"cut":           {good[:len(good)/2], testID(1), "damaged"},
		"flipped":       {flipped, testID(1), "checksum"},
		"other format":  {[]byte(strings.Replace(string(good), `"format": 1`, `"format": 2`, 1)), testID(1), "format 2; this version reads format 1"},
		"unknown field": {[]byte(strings.Replace(string(good), `"format"`, `"x": 1, "format"`, 1)), testID(1), "unknown field"},
		"other node":    {good, testID(7), "belongs to node"},
	} {
		writeFile(t, f.path, string(c.content))
		if _, err := f.load(c.node); !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), c.says) || !strings.Contains(err.Error(), "--force-new") {
			t.Errorf("%s: %v; expected %q", name, err, c.says)
		}
	}
	writeFile(t, f.path, string(flipped))
	pool := newFakePool(1)
	conf := BootstrapConfig{Pool: pool, ID: engine.NodeID(testID(1).String()), Dir: dir, Expect: 3}
	if _, err := StartBootstrap(conf); err == nil {
		t.Error("a damaged promise is treated like a missing one")
	}
	conf.ForceNew = true
	b, err := StartBootstrap(conf)
	if err != nil {
		t.Fatal(err)
	}
	b.Close()
	if a, err := f.load(testID(1)); err != nil || a.Phase != PhaseNone {
		t.Errorf("after --force-new: %+v, %v", a, err)
	}
	if _, err := StartBootstrap(BootstrapConfig{Pool: pool, ID: conf.ID, Dir: dir, Expect: 10}); !errors.Is(err, engine.ErrInvalid) {
		t.Errorf("bootstrap_expect 10: %v", err)
	}
}

func FuzzPromise(f *testing.F) {
	f.Add([]byte(`{"format":1}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		a, err := parsePromise(b, testID(1))
		if err == nil && a.Phase > PhaseFormed {
			t.Fatalf("%q gave %+v", b, a)
		}
	})
}
