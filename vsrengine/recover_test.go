package vsrengine

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
)

// onRealDisks runs a test with replicas whose files Recover can open.
func onRealDisks(t *testing.T, n int, f func(t *testing.T, c *cluster)) {
	dir := t.TempDir()
	bubble(t, n, func(t *testing.T, c *cluster) {
		for _, n := range c.Nodes {
			n.Config.Dir, n.New = filepath.Join(dir, string(n.ID)), opener(seams{}, func() storage.FS { return nil })
			if err := os.Mkdir(n.Config.Dir, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		f(t, c)
	})
}

// overwrite zeroes a text in a replica's files, and so many bytes before it.
func (n *node) overwrite(text string, before int) {
	n.c.T.Helper()
	found := false
	err := filepath.WalkDir(n.Config.Dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		i := bytes.Index(b, []byte(text))
		if i < 0 {
			return err
		}
		clear(b[i-before : i+len(text)])
		found = true
		return os.WriteFile(path, b, 0o600)
	})
	if err != nil || !found {
		n.c.T.Fatalf("%q is not in the files of %s: %v", text, n.ID, err)
	}
}

func recoverAll(t *testing.T, ns ...*node) (reports []engine.RecoverReport) {
	t.Helper()
	var members []engine.Member
	for _, n := range ns {
		members = append(members, engine.Member{ID: n.ID})
	}
	for _, n := range ns {
		rep, err := Recover(context.Background(), n.Config, members)
		if err != nil {
			t.Fatal(err)
		}
		reports = append(reports, rep)
	}
	return reports
}

func entryText(i int) string { return fmt.Sprintf("entry-%d;", i) }

// The report is exact, and the replica starts with what the report says. The log has 40 entries,
// and snapshots after 5 and 10.
func TestRecoverDamaged(t *testing.T) {
	const withHeader = 100
	for name, tc := range map[string]struct {
		damage                    func(*node)
		snapshot, last, snapshots int
	}{
		"nothing":                       {func(*node) {}, 10, 40, 0},
		"an entry near the end":         {func(n *node) { n.overwrite(entryText(39), 0) }, 10, 38, 0},
		"an early entry":                {func(n *node) { n.overwrite(entryText(12), 0) }, 10, 11, 0},
		"a header":                      {func(n *node) { n.overwrite(entryText(38), withHeader) }, 10, 37, 0},
		"the last header":               {func(n *node) { n.overwrite(entryText(40), withHeader) }, 10, 39, 0},
		"the older snapshot":            {func(n *node) { n.overwrite("state-5", 0) }, 10, 40, 1},
		"both snapshots":                {func(n *node) { n.overwrite("state-5", 0); n.overwrite("state-10", 0) }, 0, 40, 2},
		"a snapshot and an entry in it": {func(n *node) { n.overwrite("state-10", 0); n.overwrite(entryText(8), 0) }, 5, 7, 1},
	} {
		t.Run(name, func(t *testing.T) {
			onRealDisks(t, 1, func(t *testing.T, c *cluster) {
				c.Start()
				n, at := c.Leader(), map[int]engine.Position{}
				var want []string
				for i := 1; i <= 40; i++ {
					if at[i] = n.Write(entryText(i)); i == 5 || i == 10 {
						n.Host.UntilThrough(at[i])
						n.Snapshot(fmt.Sprint("state-", i))
					}
					if i > tc.snapshot && i <= tc.last {
						want = append(want, entryText(i))
					}
				}
				time.Sleep(time.Second) // in virtual time: the journal notes where it ends
				n.Stop()
				tc.damage(n)
				rep := recoverAll(t, n)[0]
				beyond := rep.UnusableEntries == uint64(40-tc.last) || rep.EndUnknown && tc.last == 39
				if rep.Snapshot != at[tc.snapshot] || rep.Last != at[tc.last] || rep.DamagedSnapshots != tc.snapshots || !beyond {
					t.Errorf("the report is %+v, want the positions %d and %d", rep, at[tc.snapshot], at[tc.last])
				}
				n.Start() // and stop before anything is written
				c.Leader().Stop()
				for range 2 {
					n.Start()
					n.Host.UntilThrough(c.Leader().Write("after"))
					if want = append(want, "after"); !slices.Equal(n.Host.Data(), want) {
						t.Errorf("it has %v, want %v", n.Host.Data(), want)
					}
					n.Stop()
				}
			})
		})
	}
}

// Two survivors lag, and are a majority of the three. They wait for the third, which has more.
func TestRecoveredGroupWaitsForTheMostCompleteLog(t *testing.T) {
	onRealDisks(t, 3, func(t *testing.T, c *cluster) {
		c.Start()
		best := c.Leader()
		others, want := c.Others(best), numbered("entry-", 20)
		others[0].Host.UntilThrough(best.Write(want[0]))
		others[0].Stop()
		for _, x := range want[1:] {
			best.Write(x)
		}
		c.Close()
		others[1].overwrite(want[3], 0)
		recoverAll(t, c.Nodes...)
		others[0].Start()
		others[1].Start()
		time.Sleep(time.Minute) // in virtual time
		best.Start()
		last := c.Leader().Write("after")
		for _, n := range c.Nodes {
			if n.Host.UntilThrough(last); !slices.Equal(n.Host.Data(), append(want, "after")) {
				t.Errorf("%s has %v", n.ID, n.Host.Data())
			}
		}
	})
}

// A recovery may cut the log before the last change of the membership. Later changes still count.
func TestRecoverBeforeTheLastMembershipChange(t *testing.T) {
	onRealDisks(t, 1, func(t *testing.T, c *cluster) {
		c.Start()
		n := c.Leader()
		addLearner := func(id engine.NodeID) {
			t.Helper()
			ctx, cancel := context.WithTimeout(context.Background(), within)
			defer cancel()
			if err := n.E.Change(ctx, engine.Change{Op: engine.AddLearner, Node: id}, 0); err != nil {
				t.Fatal(err)
			}
			if _, ok := n.E.Status().Membership.Find(id); !ok {
				t.Fatalf("%s is no member", id)
			}
		}
		for i := range 9 {
			n.Write(entryText(i))
		}
		addLearner("n2")
		n.Host.UntilThrough(n.Write("last"))
		n.Snapshot("state")
		n.Stop()
		n.Start() // stores the membership in the view record
		c.Leader()
		n.Stop()
		n.overwrite("state", 0)
		n.overwrite(entryText(2), 0)
		recoverAll(t, n)
		n.Start()
		c.Leader()
		n.Host.UntilThrough(n.Write("after"))
		if at := n.Snapshot("new"); n.E.Status().Snapshot != at {
			t.Errorf("no snapshot at %d: %+v", at, n.E.Status())
		}
		addLearner("n3")
	})
}
