package framework

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/node/catalogue"
)

var errContradicted = engine.Contradicted(errors.New("the leader has another entry 7"))

// wantContradicted checks that an engine was started so often, and that the status explains why not again.
func wantContradicted(t *testing.T, n *Node, e *failingEngine, starts int) {
	t.Helper()
	time.Sleep(2 * reopenMax)
	all := strings.Join(statusNow(t, n, "notes").Problems, "\n")
	if len(e.starts()) != starts || strings.Contains(all, "automatically") {
		t.Errorf("started %d times, want %d; problems:\n%s", len(e.starts()), starts, all)
	}
	for _, want := range []string{"another entry 7", "'diarchy group recover notes'", "'diarchy group replace notes n1 n1'"} {
		if !strings.Contains(all, want) {
			t.Errorf("the problems lack %s:\n%s", want, all)
		}
	}
}

// After a restart, an engine may no longer know that its entry was committed. So the node must not
// open it again.
func TestContradictedReplicaStaysClosedAfterRestart(t *testing.T) {
	for _, when := range []string{"while it runs", "at its start", "while the file cannot be written"} {
		t.Run(when, func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				e := newFailingEngine()
				n := loneNode(t, dir, map[string]*failingEngine{"notes": e})
				if when == "at its start" {
					e.state.refuse = errContradicted
				}
				host(n, 1, "notes", "other")
				obstacle := filepath.Join(n.dir.GroupPath(engine.UUID{1}), "contradicted.json.tmp")
				if when == "while the file cannot be written" {
					if err := os.MkdirAll(filepath.Join(obstacle, "in the way"), 0o700); err != nil {
						t.Fatal(err)
					}
				}
				if when != "at its start" {
					e.fail(errContradicted)
				}
				synctest.Wait()
				if err := os.RemoveAll(obstacle); err != nil {
					t.Fatal(err)
				}
				wantContradicted(t, n, e, 1)
				if !isThere(strings.TrimSuffix(obstacle, ".tmp")) {
					t.Error("a crash of the node would now open the replica again")
				}
				closeNode(t, n)

				e = newFailingEngine()
				n = loneNode(t, dir, map[string]*failingEngine{"notes": e})
				defer closeNode(t, n)
				wantContradicted(t, n, e, 0)
			})
		})
	}
}

func TestRecoveryOpensContradictedReplica(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		e := newFailingEngine()
		n := loneNode(t, dir, map[string]*failingEngine{"notes": e})
		host(n, 1, "notes", "other")
		e.fail(errContradicted)
		synctest.Wait()
		closeNode(t, n)

		driver := engine.Driver{Recover: func(_ context.Context, _ engine.Config, members []engine.Member) (engine.RecoverReport, error) {
			return engine.RecoverReport{New: members}, nil
		}}
		err := RecoverGroup(t.Context(), RecoverConfig{DataDir: dir, Group: "notes", Peers: []engine.NodeID{loneID}, AcceptLoss: true,
			Engines: map[string]engine.Driver{"notes": driver}})
		if err != nil {
			t.Fatal(err)
		}
		e = newFailingEngine()
		n = loneNode(t, dir, map[string]*failingEngine{"notes": e})
		defer closeNode(t, n)
		synctest.Wait()
		if gs := statusNow(t, n, "notes"); len(e.starts()) != 1 || len(gs.Problems) > 0 {
			t.Errorf("started %d times; problems: %q", len(e.starts()), gs.Problems)
		}
	})
}

// The documentation tells operators to delete unfit data, so a contradicted replica gets another name.
func TestReplacedContradictedReplicaIsSetAside(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		e := newFailingEngine()
		n := loneNode(t, dir, map[string]*failingEngine{"notes": e})
		defer closeNode(t, n)
		host(n, 1, "notes", "other")
		e.fail(errContradicted)
		synctest.Wait()
		replaced := n.replicas.Get(engine.UUID{1}).Info()
		replaced.Placed = []engine.NodeID{"other"}
		n.views.Offer(0, &catalogue.State{Number: 1, Groups: []catalogue.Group{{GroupInfo: replaced}}})
		time.Sleep(time.Minute)
		if path := n.dir.GroupPath(replaced.ID); isThere(path) || !isThere(filepath.Join(path+".contradicted", "contradicted.json")) {
			t.Errorf("%s was not set aside", path)
		}
	})
}

func isThere(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}
