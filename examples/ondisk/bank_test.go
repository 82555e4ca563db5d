package main

//test:norace an example; what it uses is tested in the framework

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework"
	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/nodetest"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
	"github.com/diarchy/diarchy/plugins"
	"github.com/diarchy/diarchy/raftengine"
)

func TestContract(t *testing.T) {
	fsmtest.Run(t, fsmtest.InProcess(func() fsm.Machine { return NewBank() }), fsmtest.Options{
		Corpus:   [][]byte{fmt.Appendf(nil, `{"account":"a1","amount":%d}`, math.MaxInt64), []byte(`{}`)},
		Queries:  [][]byte{[]byte("a1"), []byte("a2"), []byte("a3"), []byte("a4")},
		Commands: 60, // only a few, because each batch is synced to the disk
	})
}

// Open must remove the data of an unfinished Restore.
func TestUnfinishedRestoreIsRemoved(t *testing.T) {
	ctx := fsm.WithDir(t.Context(), t.TempDir())
	b := NewBank()
	if _, err := b.Open(ctx); err != nil {
		t.Fatal(err)
	}
	var half []byte
	for i := range restoreBatch + 1 {
		half = fmt.Appendf(half, "{\"k\":\"a%d\",\"v\":1}\n", i)
	}
	if err := b.Restore(ctx, fsm.SnapshotInfo{Host: []byte("host")}, &cut{half}); !errors.Is(err, errCut) {
		t.Fatal(err)
	}
	if _, err := b.Query(ctx, fsm.Query{Data: []byte("a1")}); err != nil {
		t.Fatalf("Restore has written nothing yet, so this test proves nothing: %v", err)
	}
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	if o, err := b.Open(ctx); err != nil || len(o.Host) > 0 {
		t.Fatalf("%+v, %v", o, err)
	}
	defer b.Close()
	if got, err := b.Query(ctx, fsm.Query{Data: []byte("a1")}); err == nil {
		t.Errorf("half a snapshot became the state: %s", got)
	}
}

var errCut = errors.New("the connection broke")

type cut struct{ rest []byte }

func (c *cut) Read(p []byte) (int, error) {
	if len(c.rest) == 0 {
		return 0, errCut
	}
	n := copy(p, c.rest)
	c.rest = c.rest[n:]
	return n, nil
}

// term returns the group's term, once it has a leader.
func term(t *testing.T, n *framework.Node) engine.Term {
	var s service.GroupStatus
	eventually.True(t, "the group has a leader", func() bool {
		s, _ = n.GroupStatus(t.Context(), "bank")
		return s.Leader != ""
	})
	return s.Term
}

// TestKilledInTheMiddle kills the plugins of all three replicas under load. Each must
// continue with the data on its disk: no command may run twice, and no acknowledged
// deposit may be lost.
func TestKilledInTheMiddle(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a cluster")
	}
	host := hostOf(t)
	factory, err := host.Factory("bank")
	if err != nil {
		t.Fatal(err)
	}
	nodes := nodetest.Start(t, 3, map[string]engine.Driver{"raft": raftengine.Driver()}, factory)
	if _, err := nodes[0].Ensure(t.Context(), service.GroupSpec{Name: "bank", Machine: "plugin:bank", Replicas: 3}); err != nil {
		t.Fatal(err)
	}
	const before = 2000
	// On a busy computer, an election may fail deposits at any time.
	var acknowledged, uncertain int64
	count := func(done, maybe int64) { acknowledged, uncertain = acknowledged+done, uncertain+maybe }
	eventually.True(t, "the first deposits are made", func() bool {
		was := term(t, nodes[0])
		done, maybe := deposit(t, nodes, before/4, nil)
		if count(done, maybe); done != before/4 && term(t, nodes[0]) == was {
			t.Fatalf("%d of %d deposits, %d uncertain, without any fault", done, before/4, maybe)
		}
		return acknowledged >= before
	})
	count(deposit(t, nodes, 500, func() {
		for _, p := range host.Status() {
			if process, err := os.FindProcess(p.PID); err != nil || process.Kill() != nil {
				t.Errorf("kill %d: %v", p.PID, err)
			}
		}
	}))
	var last service.Receipt
	eventually.NoError(t, "a last deposit", func() (err error) {
		if last, err = nodes[0].Propose(t.Context(), "bank", service.Command{Data: one}); err == nil {
			count(1, 0)
		} else if engine.HappenedOf(err) != engine.No {
			count(0, 1)
		}
		return err
	})
	var balances []int64
	for _, n := range nodes {
		balance, executed := look(t, n, last.Token)
		balances = append(balances, balance)
		if balance < acknowledged || balance > acknowledged+uncertain {
			t.Errorf(mark.Unsafe+"the balance is %d after %d deposits and %d that may have happened", balance, acknowledged, uncertain)
		}
		if executed >= before {
			t.Errorf("%d commands executed since the kill: the machine did not use the data on its disk", executed)
		}
	}
	if balances[0] != balances[1] || balances[1] != balances[2] {
		t.Errorf(mark.Unsafe+"the replicas have %v", balances)
	}
}

var one = []byte(`{"account":"ann","amount":1}`)

// deposit makes n deposits of 1, many of them at the same time. After half of them it calls
// the given function. It returns how many deposits were acknowledged, and how many others
// may have happened.
func deposit(t *testing.T, nodes []*framework.Node, n int, meanwhile func()) (acknowledged, uncertain int64) {
	var all sync.WaitGroup
	var done, maybe, made atomic.Int64
	for w := range 50 {
		all.Go(func() {
			for range n / 50 {
				r, err := nodes[w%len(nodes)].Propose(t.Context(), "bank", service.Command{Data: one})
				switch {
				case err == nil && r.Err == "", engine.HappenedOf(err) == engine.Yes:
					done.Add(1)
				case engine.HappenedOf(err) == engine.Maybe:
					maybe.Add(1)
				}
				if made.Add(1) == int64(n/2) && meanwhile != nil {
					meanwhile()
				}
			}
		})
	}
	all.Wait()
	return done.Load(), maybe.Load()
}

// look waits until a node's own replica has executed the command named by the token. Then it
// queries this replica.
func look(t *testing.T, n *framework.Node, after service.Token) (balance, executed int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ask := func(query string, into any) {
		t.Helper()
		for {
			r, err := n.Query(ctx, "bank", service.ReadQuery{Data: []byte(query), Consistency: service.Stale, After: after})
			if err == nil {
				err = json.Unmarshal(r.Value, into)
			}
			if err == nil {
				return
			}
			select {
			case <-time.After(20 * time.Millisecond):
			case <-ctx.Done():
				t.Fatalf("query %q: %v", query, err)
			}
		}
	}
	var b Balance
	var e struct{ Executed int64 }
	ask("ann", &b)
	ask("", &e)
	return b.Balance, e.Executed
}

func hostOf(t *testing.T) *plugins.Host {
	t.Helper()
	dir, err := os.MkdirTemp("", "bank") // short, because a socket's path has a length limit
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	program := filepath.Join(dir, "bank")
	if out, err := exec.Command("go", "build", "-o", program, ".").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	host, err := plugins.New(plugins.Options{RunDir: filepath.Join(dir, "run"), Specs: []plugins.Spec{{Name: "bank", Path: program, AllowUnpinned: true}}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := host.Close(); err != nil {
			t.Error(err)
		}
	})
	return host
}
