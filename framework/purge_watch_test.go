package framework_test

import (
	"bytes"
	"errors"
	"testing"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// TestPurgeDropsTheChangesForWatches: the key-value machine keeps recent changes in memory, with their values.
func TestPurgeDropsTheChangesForWatches(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		ask := func(w *kv.Watch) (isExposed bool, _ error) {
			a, err := r.group.Query(t.Context(), w.Query(), client.ReadOptions{})
			r.must(err)
			_, err = w.Answer(a.Value, [16]byte{})
			return bytes.Contains(a.Value, []byte(erased)), err
		}
		earlier := func() *kv.Watch { return kv.ContinueWatch("", false, kv.Position{Number: 1}) }
		r.writeAndDelete()
		caughtUp := earlier()
		if isExposed, err := ask(caughtUp); !isExposed || err != nil {
			t.Fatalf("before the purge, the watch lacks the text: %v", err)
		}
		_, err := r.purge()
		r.must(err)
		if isExposed, err := ask(earlier()); isExposed || !errors.Is(err, kv.ErrCompacted) {
			t.Errorf("an earlier position: exposed %v, %v", isExposed, err)
		}
		if _, err := ask(caughtUp); err != nil {
			t.Errorf("a watch that had caught up: %v", err)
		}

		r.propose(kv.Put(erased, nil, time.Second))
		time.Sleep(time.Minute)
		_, err = r.purge()
		r.must(err)
		if isExposed, _ := ask(kv.ContinueWatch("", false, kv.Position{Number: 4})); isExposed {
			t.Error("a key that has expired after the last command is exposed")
		}
	})
}

// The position of an idle watch lags behind the changes of other keys, until its next report of progress.
func TestPurgeKeepsIdleWatchesRunning_extended(t *testing.T) {
	for name, changeOtherKey := range map[string]func(*switchRig){
		"delete": func(r *switchRig) { r.propose(kv.Delete(erased)) },
		"expiry": func(*switchRig) { time.Sleep(5 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			switching(t, plainKV, func(t *testing.T, r *switchRig) {
				r.propose(kv.Put(erased, nil, 4*time.Second))
				var watches []<-chan error
				for _, n := range r.nodes { // one has no replica; on the others, several watches share a feed
					for range 3 {
						watches = append(watches, r.watchOnce(n.Info.ClientAddr, "k"))
					}
				}
				time.Sleep(time.Second)
				changeOtherKey(r)
				_, err := r.purge()
				r.must(err)
				time.Sleep(time.Minute)
				r.propose(kv.Put("k", nil, 0))
				for _, ended := range watches {
					if err := <-ended; err != nil {
						t.Error(err)
					}
				}
			})
		})
	}
}

// The snapshot that begins an era has a later time than the group's last command.
func TestIdleWatchContinuesOnReplicasThatRestartAfterAPurge_extended(t *testing.T) {
	switching(t, plainKV, func(t *testing.T, r *switchRig) {
		ended := r.watchOnce(r.nodes["n4"].Info.ClientAddr, "k")
		time.Sleep(time.Second)
		_, err := r.purge()
		r.must(err)
		time.Sleep(time.Minute)
		r.restartMembers()
		r.settle()
		r.propose(kv.Put("k", nil, 0))
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// watchOnce watches a prefix through one node, until the first change or error.
func (r *switchRig) watchOnce(addr, prefix string) <-chan error {
	c, err := client.New(client.Config{Addresses: []string{addr}, Dial: r.Dial})
	r.must(err)
	r.t.Cleanup(func() { _ = c.Close() })
	ended := make(chan error, 1)
	go func() {
		for change, err := range c.Group("g").KV().WatchPrefix(r.t.Context(), prefix, client.WatchOptions{From: "now"}) {
			if err != nil || change.Kind != kv.Progress {
				ended <- err
				return
			}
		}
	}()
	return ended
}

// A plugin or a wrapper hides the machine's ForgetChanges.
func TestPurgeRestartsAMachineThatCannotForget(t *testing.T) {
	switching(t, func() fsm.Machine { return struct{ fsm.Machine }{kv.New()} }, func(t *testing.T, r *switchRig) {
		isExposed := func() bool {
			a, err := r.group.Query(t.Context(), kv.ContinueWatch("", false, kv.Position{Number: 1}).Query(), client.ReadOptions{})
			r.must(err)
			return bytes.Contains(a.Value, []byte(erased))
		}
		r.writeAndDelete()
		if !isExposed() {
			t.Fatal("before the purge, the watch lacks the text")
		}
		_, err := r.purge()
		r.must(err)
		if isExposed() {
			t.Error("after the purge, the watch has the text")
		}
	})
}
