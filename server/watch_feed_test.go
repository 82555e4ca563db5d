package server_test

import (
	"fmt"
	"iter"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/client"
	"github.com/diarchy/diarchy/fsm/kv"
)

// watchFromNow begins a watch of the prefix "k", and returns when the node has done all that it can.
func watchFromNow(t *testing.T, k client.KV, keysOnly bool) (next func() kv.Change) {
	defer time.Sleep(100 * time.Millisecond) // of the bubble
	return inBackground(t, k.WatchPrefix(t.Context(), "k", client.WatchOptions{From: "now", KeysOnly: keysOnly}), isProgress)
}

// TestWatchesOfTheSameKeysShareReads_extended, also if they began at different commands, and after reports of progress.
func TestWatchesOfTheSameKeysShareReads_extended(t *testing.T) {
	withKeyRig(t, false, func(t *testing.T, r *keyRig) {
		var watches []func() kv.Change
		for i := range 20 {
			watches = append(watches, watchFromNow(t, r.through(r.addrs[0]), i%2 == 0))
			r.put("other", nil, 0)
		}
		for _, pause := range []time.Duration{0, 0, 20 * time.Second, time.Minute} {
			time.Sleep(pause)
			before, written := r.queries.Load(), r.put("k", []byte("v"), 0)
			for i, next := range watches {
				if c := next(); c.Position.Number != written.Number || len(c.Item.Value) != i%2 {
					t.Fatalf("watch %d: %+v after command %d", i, c, written.Number)
				}
			}
			// The first watch of each kind began to wait alone.
			if synctest.Wait(); r.queries.Load() > before+4 {
				t.Errorf("%d queries for one change", r.queries.Load()-before)
			}
		}
	})
}

// TestWatchJoinsAFeedThatIsElsewhere: it gets no change twice if it is ahead of the feed, and misses none if it is behind.
func TestWatchJoinsAFeedThatIsElsewhere(t *testing.T) {
	withKeyRig(t, false, func(t *testing.T, r *keyRig) {
		watches := []func() kv.Change{watchFromNow(t, r.kv, false), watchFromNow(t, r.kv, false)}
		allGet := func(key string) {
			t.Helper()
			for i, next := range watches {
				if c := next(); c.Item.Key != key {
					t.Fatalf("watch %d has got %q in place of %q", i, c.Item.Key, key)
				}
			}
			synctest.Wait()
		}
		holdAnswer := func() (release func()) {
			hold := make(chan struct{})
			r.hold.Store(&hold)
			return func() { close(hold) }
		}
		r.put("k1", nil, 0)
		allGet("k1")

		release := holdAnswer() // of the feed
		r.put("k2", nil, 0)
		synctest.Wait()
		ahead := watchFromNow(t, r.kv, false)
		release()
		allGet("k2")
		watches = append(watches, ahead)
		r.put("k3", nil, 0)
		allGet("k3")

		release = holdAnswer() // of the new watch
		behind := watchFromNow(t, r.kv, false)
		r.put("k4", nil, 0)
		allGet("k4")
		release()
		if c := behind(); c.Item.Key != "k4" {
			t.Errorf("the watch that was behind has got %q", c.Item.Key)
		}
	})
}

// TestFeedsKeepEveryChange_extended compares riders with a watch on the node without a replica, which has no feeds. The
// changes come in bursts, some are long or expiries, and one rider reads only at the end.
func TestFeedsKeepEveryChange_extended(t *testing.T) {
	withKeyRig(t, false, func(t *testing.T, r *keyRig) {
		k := r.through(r.addrs[0])
		slow, stop := iter.Pull2(k.WatchPrefix(t.Context(), "k", client.WatchOptions{From: "now"}))
		defer stop()
		slow()
		watches := []func() kv.Change{watchFromNow(t, k, false), watchFromNow(t, k, false), watchFromNow(t, r.kv, false), func() kv.Change {
			for {
				if c, err, _ := slow(); err != nil {
					t.Fatal(err)
				} else if !isProgress(c) {
					return c
				}
			}
		}}
		reference := watchFromNow(t, r.through(r.addrs[1]), false)
		random := rand.New(rand.NewPCG(1, 2))
		for i := range 400 {
			key, value, ttl := fmt.Sprint("k", i%7), make([]byte, random.IntN(3000)), time.Duration(0)
			switch random.IntN(20) {
			case 0:
				value = make([]byte, 20_000)
			case 1:
				ttl = time.Second
			case 2:
				time.Sleep(time.Duration(random.IntN(4000)) * time.Millisecond)
			case 3, 4, 5:
				key = "other"
			}
			r.put(key, value, ttl)
		}
		r.put("k-last", nil, 0)
		for want := (kv.Change{}); want.Item.Key != "k-last"; {
			want = reference()
			for i, next := range watches {
				if c := next(); c.Kind != want.Kind || c.Item.Key != want.Item.Key || c.Item.Revision != want.Item.Revision {
					t.Fatalf("watch %d: %v of revision %d in place of %v of revision %d", i, c.Kind, c.Item.Revision, want.Kind, want.Item.Revision)
				}
			}
		}
	})
}

// TestRidersReportProgress goes by the bubble's clock. Their positions pass the writes to other keys.
func TestRidersReportProgress(t *testing.T) {
	withKeyRig(t, false, func(t *testing.T, r *keyRig) {
		watchFromNow(t, r.kv, false)
		next := inBackground(t, r.kv.WatchPrefix(t.Context(), "k", client.WatchOptions{}), nil)
		next()
		var written client.Token
		for range 10 { // more than the machine keeps
			written = r.put("other", make([]byte, kv.MaxValueBytes), 0)
		}
		time.Sleep(13 * time.Second)
		if c := next(); !isProgress(c) || c.Position.Number != written.Number {
			t.Errorf("%v at %v, after command %d", c.Kind, c.Position, written.Number)
		}
	})
}

// TestFoundersPositionHidesNothing: a client may send any position, such as one that has seen 100 changes that are yet to come.
func TestFoundersPositionHidesNothing(t *testing.T) {
	withKeyRig(t, false, func(t *testing.T, r *keyRig) {
		now := r.put("other", nil, 0)
		honest := watchFromNow(t, r.kv, false)
		inBackground(t, r.kv.WatchPrefix(t.Context(), "k", client.WatchOptions{From: fmt.Sprintf("%d.000000000064", now.Number)}), isProgress)
		time.Sleep(20 * time.Second) // both have begun a new wait
		r.put("k1", nil, 0)
		r.put("k2", nil, 0)
		time.Sleep(time.Second)
		for i := range 100 {
			r.put(fmt.Sprint("k", i+3), nil, 0)
		}
		if c := honest(); c.Item.Key != "k1" {
			t.Errorf("the first change is of %q", c.Item.Key)
		}
	})
}
