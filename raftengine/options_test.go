package raftengine

import (
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/storage"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"pgregory.net/rapid"
)

func TestCheckOptions(t *testing.T) {
	for _, x := range []struct {
		durability string
		options    map[string]string
		says       string // "" if there is no error
	}{
		{"", nil, ""},
		{"disk", map[string]string{"log_store": "boltdb", "trailing_logs": "0", "heartbeat": "2s", "election": "3s"}, ""},
		{"memory", nil, "engine vsr"},
		{"paper", nil, `only "disk"`},
		{"", map[string]string{"log_stor": "wal"}, "log_store"},
		{"", map[string]string{"log_store": "sqlite"}, `"journal", "wal" or "boltdb"`},
		{"", map[string]string{"log_store": "memory"}, "tests only"},
		{"", map[string]string{"stock": "true", "log_store": "boltdb", "packed": "false"}, ""},
		{"", map[string]string{"stock": "false", "log_store": "wal", "packed": "true"}, ""},
		{"", map[string]string{"stock": "yes"}, `"true" or "false"`},
		{"", map[string]string{"packed": "yes"}, `"true" or "false"`},
		{"", map[string]string{"stock": "true", "log_store": "journal"}, `always in "boltdb"`},
		{"", map[string]string{"stock": "true", "packed": "true"}, "not part of hashicorp/raft"},
		{"", map[string]string{"trailing_logs": "-1"}, "whole number"},
		{"", map[string]string{"heartbeat": "fast"}, "duration"},
		{"", map[string]string{"election": "1ms"}, "at least 5ms"},
		{"", map[string]string{"heartbeat": "2s", "election": "1s"}, "at least the heartbeat"},
	} {
		err := Driver().Check(x.durability, x.options)
		if (err == nil) != (x.says == "") || err != nil && !strings.Contains(err.Error(), x.says) {
			t.Errorf("durability %q, options %v: %v, want it to say %q", x.durability, x.options, err, x.says)
		}
	}
}

func TestJournalNeedsItsFeatureLevel(t *testing.T) {
	for l, refused := range map[int]bool{0: false, 1: true, level.RaftJournal: false} {
		err := checkConfig(engine.Config{Options: map[string]string{logStoreOption: storeJournal}, Level: l})
		if (err != nil) != refused {
			t.Errorf("at level %d: %v", l, err)
		}
	}
}

func TestNewWithInvalidConfig(t *testing.T) {
	dir := t.TempDir()
	members := func(ids ...engine.NodeID) (m []engine.Member) {
		for _, id := range ids {
			m = append(m, engine.Member{ID: id})
		}
		return m
	}
	for _, x := range []struct {
		c    engine.Config
		says string
	}{
		{engine.Config{Dir: dir, Self: "a", Bootstrap: members("b")}, "does not contain this node"},
		{engine.Config{Dir: dir, Self: "a", Bootstrap: members("a", "a")}, "named twice"},
		{engine.Config{Dir: dir, Self: "a", Bootstrap: []engine.Member{}}, "no voter"},
		{engine.Config{Dir: dir, Self: "a", Heartbeat: 2 * time.Second, Election: time.Second}, "election timeout"},
		{engine.Config{Dir: dir, Self: "a", Heartbeat: time.Millisecond}, "heartbeat"},
		{engine.Config{Dir: dir, Self: "a", EntryBytesMax: 1 << 30}, "log stores accept"},
		{engine.Config{Dir: dir, Self: "a", Options: map[string]string{"log_store": "memory"}}, "tests only"},
		{engine.Config{Self: "a", Options: map[string]string{"log_store": "wal"}}, "needs a directory"},
		{engine.Config{Dir: dir + "/absent", Self: "a"}, "directory"},
	} {
		if _, err := New(context.Background(), x.c); err == nil || !strings.Contains(err.Error(), x.says) {
			t.Errorf("%+v: %v, want it to say %q", x.c, err, x.says)
		}
	}
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := New(ended, engine.Config{}); !errors.Is(err, context.Canceled) {
		t.Errorf("with a context that has ended: %v", err)
	}
}

func TestMetrics(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		reg := prometheus.NewRegistry()
		for _, n := range c.Nodes {
			n.Config.Metrics = prometheus.WrapRegistererWith(prometheus.Labels{"node": string(n.ID)}, reg)
		}
		c.option(logStoreOption, storeWAL).Start() // this store has metrics of its own
		l := c.Leader()
		l.Write("a")
		got := map[string]float64{}
		for _, f := range must(reg.Gather()) {
			for _, m := range f.Metric {
				got[f.GetName()] = max(got[f.GetName()], m.GetGauge().GetValue()+m.GetCounter().GetValue())
			}
		}
		for name, want := range map[string]float64{
			"diarchy_raft_term": float64(l.E.Status().Term), "diarchy_raft_storage_stalls_total": 0,
		} {
			if v, ok := got[name]; !ok || v != want {
				t.Errorf("%s is %v (there: %v), want %v", name, v, ok, want)
			}
		}
		if got["diarchy_raft_wal_log_appends_total"] == 0 {
			t.Error("no metrics of raft-wal")
		}
		if _, err := c.Nodes[0].E.registerMetrics(&c.Nodes[0].Config); err == nil {
			t.Error("the same metrics were registered twice")
		}
		c.Close()
		if left := must(reg.Gather()); len(left) != 0 {
			t.Errorf("%d families are left after Close", len(left))
		}
		c.Start() // the names can be registered again
	})
}

// TestCacheMatchesTheLog_extended compares the log cache with a plain map.
func TestCacheMatchesTheLog_extended(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := newCache(8, 40)
		log := map[uint64]*raft.Log{}
		var first, last uint64 = 1, 0
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			switch rapid.IntRange(0, 3).Draw(t, "step") {
			case 0, 1:
				var batch []*raft.Log
				for range rapid.IntRange(1, 10).Draw(t, "entries") {
					last++
					l := &raft.Log{Index: last, Term: rapid.Uint64Range(1, 9).Draw(t, "term"), Data: make([]byte, rapid.IntRange(0, 12).Draw(t, "size"))}
					batch = append(batch, l)
					log[last] = l
				}
				c.add(batch)
			case 2: // a prefix
				to := rapid.Uint64Range(first, last+1).Draw(t, "to")
				c.remove(first, to)
				for i := first; i <= to; i++ {
					delete(log, i)
				}
				first = to + 1
				last = max(last, to)
			case 3: // a suffix
				from := rapid.Uint64Range(first, last+1).Draw(t, "from")
				c.remove(from, last)
				for i := from; i <= last; i++ {
					delete(log, i)
				}
				last = from - 1
			}
			bytes, held := 0, 0
			for i := uint64(0); i <= last+2; i++ {
				var got raft.Log
				if !c.get(i, &got) {
					continue
				}
				want, ok := log[i]
				if !ok || want.Term != got.Term || got.Index != i {
					t.Fatalf("entry %d: cached %+v, in the log %+v (%v)", i, got, want, slices.Sorted(maps.Keys(log)))
				}
				bytes += len(got.Data)
				held++
			}
			if held > 8 || bytes != c.bytes || bytes > 40 && held > 1 {
				t.Fatalf("%d entries of %d bytes are held, it counts %d", held, bytes, c.bytes)
			}
			if last >= first && last != 0 {
				if newest := log[last]; newest != nil && held == 0 && c.hi != 0 {
					t.Fatal("it lost its newest entry")
				}
			}
		}
	})
}

func TestCacheShrinksInAShortage(t *testing.T) {
	c, short := newCache(8, 1000), false
	c.short = func() bool { return short }
	c.add([]*raft.Log{{Index: 1, Data: make([]byte, 100)}, {Index: 2, Data: make([]byte, 100)}})
	before := c.bytes
	short = true
	if c.add([]*raft.Log{{Index: 3, Data: make([]byte, 1)}}); before != 200 || c.bytes != 1 {
		t.Errorf("the cache has %d bytes, and then %d", before, c.bytes)
	}
}

func TestNoticeBesideAnOldJournalIsNoLog(t *testing.T) {
	const notice = "The log of this replica is in the directory named journal. A release that looks for it here is too old for it.\n"
	dir := directory{storage.OS, t.TempDir()}
	if err := errors.Join(os.Mkdir(dir.at(storePlaces[storeJournal]), 0o700), os.WriteFile(dir.at(storePlaces[storeBolt]), []byte(notice), 0o600)); err != nil {
		t.Fatal(err)
	}
	if kind, _, err := storeOf("", storeWAL, dir); kind != storeJournal || err != nil {
		t.Errorf("the store is %q: %v", kind, err)
	}
}
