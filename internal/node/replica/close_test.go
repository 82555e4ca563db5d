package replica

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
)

// A hung machine may ignore the end of its context, and its own Close. It then costs one
// goroutine and nothing else.
func TestCloseWithAHungMachine(t *testing.T) {
	for _, method := range []string{"apply", "open", "snapshot"} {
		t.Run(method, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var entered <-chan struct{}
				var unblock func()
				r := newRig(t, func(r *rig) {
					r.cfg.Dir = ""
					r.cfg.Snapshots.Entries = 1
					entered, unblock = r.shared.block(method, true)
				})
				done := make(chan error, 1)
				r.g.ProposeAsync(context.Background(), []service.Command{{Data: num(1)}}, func(_ int, _ service.Receipt, err error) { done <- err })
				<-entered
				begin := time.Now()
				if err := r.g.Close(context.Background()); err == nil {
					t.Error("Close returned no error, although a call never returned")
				}
				if took := time.Since(begin); took > time.Minute {
					t.Errorf("Close took %s", took)
				}
				if err := <-done; method != "snapshot" && !errors.Is(err, engine.ErrMaybe) {
					t.Errorf("the caller got %v", err)
				}
				again, cancel := context.WithTimeout(context.Background(), time.Second)
				defer cancel()
				_ = r.g.Close(again) // a second Close must return too
				unblock()
				synctest.Wait()
				if made, closed := r.shared.machines(); made != 1 || closed != 1 {
					t.Errorf("%d machines, %d closed", made, closed)
				}
			})
		})
	}
}

func TestCloseWithAnExpiredContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.Dir = "" })
		synctest.Wait()
		_, unblock := r.shared.block("apply", true)
		r.g.ProposeAsync(context.Background(), []service.Command{{Data: num(1)}}, func(int, service.Receipt, error) {})
		synctest.Wait()
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		begin := time.Now()
		_ = r.g.Close(ctx)
		if took := time.Since(begin); took > 3*time.Second {
			t.Errorf("Close took %s", took)
		}
		unblock()
	})
}

func TestCloseEndsWaitingReads(t *testing.T) {
	r := newRig(t, nil)
	rec := r.mustAdd(1, service.Session{})
	far := service.Token{History: rec.Token.History, Number: 1000}
	waits := map[string]func() error{
		"a read with a token": func() error {
			_, err := r.g.Query(context.Background(), service.ReadQuery{Consistency: service.Stale, After: far})
			return err
		},
		"WaitIndex": func() error {
			_, err := r.g.WaitAfter(context.Background(), service.Token{Number: 1000})
			return err
		},
		"Tail": func() error {
			return r.g.TailFrom(context.Background(), service.Token{}, func(service.TailEntry) error { return nil })
		},
	}
	var wg sync.WaitGroup
	for what, f := range waits {
		wg.Go(func() {
			if err := f(); !errors.Is(err, engine.ErrStopped) {
				t.Errorf("%s: %v", what, err)
			}
		})
	}
	r.until("all calls wait", func() bool {
		w := r.g.a.progress.Waits()
		return w.ForPosition+w.ForNumber == 1 && w.IsWatched
	})
	r.close()
	finishes(t, "a waiting call", wg.Wait)
}

// No goroutine of the replica runs after Close has returned.
func TestCloseWaitsForASnapshotInProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.Dir, r.cfg.Snapshots.Entries = "", 1 })
		entered, unblock := r.shared.block("write", true)
		r.mustAdd(1, service.Session{})
		<-entered
		go func() {
			<-r.g.a.ctx.Done()
			time.Sleep(time.Second)
			unblock()
		}()
		r.close()
		if r.g.Status().SnapshotProgress >= 0 {
			t.Error("the snapshot is still being written")
		}
	})
}

func TestCloseCancelsABackupInProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.cfg.Dir, r.cfg.Snapshots.BytesPerSec = "", 1 })
		r.mustAdd(1, service.Session{})
		failed := make(chan error, 1)
		go func() {
			_, err := r.g.Backup(context.Background(), &bytes.Buffer{})
			failed <- err
		}()
		synctest.Wait()
		begin := time.Now()
		r.close()
		if err := <-failed; err == nil || time.Since(begin) > time.Second {
			t.Errorf("%v after %s", err, time.Since(begin))
		}
	})
}

func TestCloseFinishesAcceptedCommands(t *testing.T) {
	for _, leads := range []bool{true, false} {
		r := newRig(t, func(r *rig) { r.engine.Holding = true })
		var wg sync.WaitGroup
		for range 20 {
			wg.Go(func() {
				if _, err := r.add(1, service.Session{}); err != nil {
					t.Error(err)
				}
			})
		}
		r.until("the engine holds all proposals", func() bool { return r.engine.HeldCount() == 20 })
		// Commands committed under the old leader are still answered by the replica
		// that proposed them.
		r.engine.Lead(leads)
		go r.engine.Release()
		r.close()
		wg.Wait()
		if _, err := r.add(1, service.Session{}); !errors.Is(err, engine.ErrStopped) {
			t.Fatal(err)
		}
	}
}

func TestCloseTransfersLeadershipToAHealthyReplica(t *testing.T) {
	peers := map[engine.NodeID]string{"b": "down", "c": "running"}
	r := newRig(t, func(r *rig) {
		r.engine.Members, r.engine.NotLeader = []engine.Member{{ID: "b"}, {ID: "c"}}, true
		r.cfg.PeerState = func(id engine.NodeID) (service.ReplicaStatus, bool) {
			return service.ReplicaStatus{Node: id, Reachable: true, Machine: service.MachineStatus{State: peers[id]}}, true
		}
	})
	r.until("the machine runs", func() bool { return r.g.Status().Machine.State == "running" })
	r.engine.Lead(true)
	r.close()
	if got := r.engine.Transferred(); len(got) != 1 || got[0] != "c" {
		t.Errorf("transferred leadership to %v", got)
	}
}
