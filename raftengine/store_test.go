package raftengine

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// Every log store must return the entries that raft stored, also after a restart. It must
// report a missing key in the way that raft expects.
func TestLogStores(t *testing.T) {
	for _, kind := range []string{storeMemory, storeJournal, storeWAL, storeBolt} {
		t.Run(kind, func(t *testing.T) {
			r := &storeRig{t: t, kind: kind, dir: t.TempDir()}
			r.open()
			r.bounds(0, 0)
			if v, err := (raftStable{r.s}).Get([]byte("absent")); len(v) > 0 || err != nil && err.Error() != logstore.NotFound {
				t.Errorf("a missing key: %q, %v; raft accepts no value, or an error with the text %q", v, err, logstore.NotFound)
			}
			if err := (raftStable{r.s}).SetUint64(keyCurrentTerm, 7); err != nil {
				t.Fatal(err)
			}
			r.store(1, 100, 1)
			r.bounds(1, 100)
			r.absent(0, 101)
			r.remove(91, 100) // entries that another leader replaces
			r.bounds(1, 90)
			r.store(91, 95, 2)
			r.remove(1, 40) // entries that a snapshot covers
			r.bounds(41, 95)
			r.absent(40, 96)
			r.holds(41, 90, 1)
			r.holds(91, 95, 2)
			if kind == storeMemory {
				return
			}
			r.close()
			r.open()
			defer r.close()
			first := uint64(41)
			if kind == storeJournal {
				first = 1 // this store deletes only whole files, so it still holds removed entries
				r.holds(1, 40, 1)
			}
			r.bounds(first, 95)
			r.holds(41, 90, 1)
			r.holds(91, 95, 2)
			if v, err := (raftStable{r.s}).GetUint64(keyCurrentTerm); v != 7 || err != nil {
				t.Errorf("after a restart the term is %d, %v", v, err)
			}
			r.store(96, 200, 3)
			r.holds(96, 200, 3)
		})
	}
}

type storeRig struct {
	t    *testing.T
	kind string
	dir  string
	s    *store
}

func (r *storeRig) open() {
	r.t.Helper()
	back, err := openLog(r.kind, &engine.Config{Dir: r.dir, Self: "n1"})
	if err != nil {
		r.t.Fatal(err)
	}
	if r.s, err = openStore(back, newStallWatch(time.Hour, func() {}), &configHistory{}); err != nil {
		r.t.Fatal(err)
	}
}

func (r *storeRig) close() {
	if err := r.s.back.Close(); err != nil {
		r.t.Error(err)
	}
}

func TestClosedStoreHoldsUpNoReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		closed, began := raftLog{&store{cache: new(cache), failed: logstore.ErrClosed}}, time.Now()
		if err := closed.GetLog(1, &raft.Log{}); err == nil || !time.Now().Equal(began) {
			t.Errorf("%v after %s", err, time.Since(began))
		}
	})
}

func logAt(index, term uint64) *raft.Log {
	return &raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: fmt.Appendf(nil, "%d of %d", index, term), Extensions: []byte{1, 2}}
}

func (r *storeRig) store(from, to, term uint64) {
	r.t.Helper()
	var logs []*raft.Log
	for i := from; i <= to; i++ {
		logs = append(logs, logAt(i, term))
	}
	if err := (raftLog{r.s}).StoreLogs(logs); err != nil {
		r.t.Fatal(err)
	}
}

func (r *storeRig) remove(from, to uint64) {
	r.t.Helper()
	if err := (raftLog{r.s}).DeleteRange(from, to); err != nil {
		r.t.Fatal(err)
	}
}

func (r *storeRig) bounds(first, last uint64) {
	r.t.Helper()
	f, err := (raftLog{r.s}).FirstIndex()
	l, err2 := (raftLog{r.s}).LastIndex()
	if f != first || l != last || err != nil || err2 != nil {
		r.t.Errorf("from %d to %d (%v, %v), want from %d to %d", f, l, err, err2, first, last)
	}
}

func (r *storeRig) absent(indexes ...uint64) {
	r.t.Helper()
	for _, i := range indexes {
		if err := (raftLog{r.s}).GetLog(i, &raft.Log{}); !errors.Is(err, raft.ErrLogNotFound) {
			r.t.Errorf("entry %d: %v, want raft.ErrLogNotFound", i, err)
		}
	}
	if err := r.s.failure(); err != nil {
		r.t.Errorf("a missing entry counts as a failure: %v", err)
	}
}

// holds checks entries both in the cache and on the disk.
func (r *storeRig) holds(from, to, term uint64) {
	r.t.Helper()
	for i := from; i <= to; i++ {
		for _, get := range []func(uint64, *raft.Log) error{(raftLog{r.s}).GetLog, r.s.back.GetLog} {
			var got raft.Log
			want := logAt(i, term)
			if err := get(i, &got); err != nil || got.Index != i || got.Term != term || got.Type != want.Type ||
				!bytes.Equal(got.Data, want.Data) || !bytes.Equal(got.Extensions, want.Extensions) {
				r.t.Fatalf("entry %d: %+v, %v; want %+v", i, got, err, want)
			}
		}
	}
}

var errScripted = errors.New("injected: input/output error")

// scriptedBackend is a log in memory that records its calls, and fails those that a test names.
type scriptedBackend struct {
	memoryBackend
	calls []string
	fails map[string]error // by the call, such as "GetLog 3" or "Set Members"
}

func newScriptedBackend() *scriptedBackend {
	return &scriptedBackend{memoryBackend: memoryBackend{raft.NewInmemStore()}, fails: map[string]error{}}
}

func (b *scriptedBackend) run(call string, f func() error) error {
	b.calls = append(b.calls, call)
	if err := b.fails[call]; err != nil {
		return err
	}
	return f()
}

func (b *scriptedBackend) FirstIndex() (uint64, error) {
	return must(b.InmemStore.FirstIndex()), b.fails["FirstIndex"]
}

func (b *scriptedBackend) LastIndex() (uint64, error) {
	return must(b.InmemStore.LastIndex()), b.fails["LastIndex"]
}

func (b *scriptedBackend) GetLog(index uint64, into *raft.Log) error {
	return b.run(fmt.Sprint("GetLog ", index), func() error { return b.InmemStore.GetLog(index, into) })
}

func (b *scriptedBackend) StoreLogs(logs []*raft.Log) error {
	return b.run("StoreLogs", func() error { return b.InmemStore.StoreLogs(logs) })
}

func (b *scriptedBackend) DeleteRange(low, high uint64) error {
	return b.run("DeleteRange", func() error { return b.InmemStore.DeleteRange(low, high) })
}

func (b *scriptedBackend) Set(key, value []byte) error {
	return b.run("Set "+string(key), func() error { return b.InmemStore.Set(key, value) })
}

func (b *scriptedBackend) SetUint64(key []byte, value uint64) error {
	return b.run("Set "+string(key), func() error { return b.InmemStore.SetUint64(key, value) })
}

func (b *scriptedBackend) Get(key []byte) (value []byte, err error) {
	err = b.run("Get "+string(key), func() (err error) { value, err = b.InmemStore.Get(key); return err })
	return value, err
}

func (b *scriptedBackend) GetUint64(key []byte) (value uint64, err error) {
	err = b.run("Get "+string(key), func() (err error) { value, err = b.InmemStore.GetUint64(key); return err })
	return value, err
}

func (b *scriptedBackend) Close() error { return b.fails["Close"] }

// scriptedStore returns a store that has the given entries, none of them in its cache.
func scriptedStore(t *testing.T, logs ...*raft.Log) (*store, *scriptedBackend) {
	b, w := newScriptedBackend(), newStallWatch(time.Hour, func() {})
	t.Cleanup(w.stop)
	_ = b.InmemStore.StoreLogs(logs) // never fails
	s := must(openStore(b, w, &configHistory{}))
	b.calls = nil
	return s, b
}

// An unreadable log must not pass for an empty one, nor an unreadable term for term 0.
func TestUnreadableStoreDoesNotOpen(t *testing.T) {
	for _, call := range []string{"FirstIndex", "LastIndex", "Get CurrentTerm"} {
		b := newScriptedBackend()
		b.fails[call] = errScripted
		if _, err := openStore(b, nil, &configHistory{}); !errors.Is(err, errScripted) {
			t.Errorf("%s fails: %v", call, err)
		}
	}
}

// raft learns of a failed call, which changes nothing. The failure is reported once, and the backend is not called again.
func TestFailedStoreIsNotCalledAgain(t *testing.T) {
	calls := map[string]func(*store) error{
		"StoreLogs":        func(s *store) error { return s.append(entries(1, 4, 4)) },
		"DeleteRange":      func(s *store) error { return s.removeByRaft(3, 3) },
		"GetLog 2":         func(s *store) error { return s.exitBeforePanic(s.get(2, &raft.Log{})) },
		"Set CurrentTerm":  func(s *store) error { return raftStable{s}.SetUint64(keyCurrentTerm, 2) },
		"Set LastVoteCand": func(s *store) error { return raftStable{s}.Set(keyLastVoteCand, []byte("a")) },
		"Set LastVoteTerm": func(s *store) error { return raftStable{s}.Set(keyLastVoteCand, []byte("a")) },
	}
	for failing, call := range calls {
		t.Run(failing, func(t *testing.T) {
			s, b := scriptedStore(t, entries(1, 1, 3)...)
			reports := 0
			s.onFail, b.fails[failing] = func(error) { reports++ }, errScripted
			if err := call(s); !errors.Is(err, errScripted) {
				t.Errorf("the call returns %v", err)
			}
			if first, last := s.bounds(); first != 1 || last != 3 || s.term.Load() != 0 || s.cache.get(4, &raft.Log{}) {
				t.Errorf("the call has had an effect: entries %d to %d, term %d", first, last, s.term.Load())
			}
			b.calls, b.fails = nil, nil
			for name, later := range calls {
				if err := later(s); !errors.Is(err, errScripted) {
					t.Errorf("afterwards, %s returns %v", name, err)
				}
			}
			_, err := raftStable{s}.Get(keyLastVoteCand)
			_, err2 := raftStable{s}.GetUint64(keyLastVoteTerm)
			if !errors.Is(err, errScripted) || !errors.Is(err2, errScripted) {
				t.Errorf("afterwards, reading the vote returns %v and %v", err, err2)
			}
			if err := s.fail(errors.New("another")); !errors.Is(err, errScripted) || reports != 1 || len(b.calls) > 0 {
				t.Errorf("the failure is %v, with %d reports; later calls: %v", err, reports, b.calls)
			}
		})
	}
}

func TestFailedCloseOfAStoreIsReported(t *testing.T) {
	s, b := scriptedStore(t)
	b.fails["Close"] = errScripted
	if err := s.close(); !errors.Is(err, errScripted) {
		t.Errorf("close returns %v", err)
	}
}

// A compaction may delete an entry while it is being read.
func TestEntryDeletedDuringItsReadIsNoFailure(t *testing.T) {
	s, b := scriptedStore(t, entries(1, 1, 3)...)
	b.fails["GetLog 1"] = raft.ErrLogNotFound
	if err := s.get(1, &raft.Log{}); !errors.Is(err, raft.ErrLogNotFound) || s.failure() != nil {
		t.Errorf("the read returns %v, and the store's failure is %v", err, s.failure())
	}
}

// raft would panic, and end the process with all its groups.
func TestMissingCommittedEntryStopsOnlyItsReplica(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.option(stockOption, "true").Start() // without the engine's cache
		l := c.Leader()
		f := c.Others(l)[0]
		f.Host.UntilThrough(l.Write("before"))
		f.disk.mu.Lock()
		f.disk.fails = map[string]error{"GetLog": raft.ErrLogNotFound}
		f.disk.mu.Unlock()
		l.Write("missing")
		time.Sleep(time.Second)
		if s := f.E.Status(); s.Role != engine.RoleStopped || s.Err == nil {
			t.Errorf("the replica is %s, with the error %v", s.Role, s.Err)
		}
	})
}

// Deleted entries come neither from the cache nor from the backend: raft-wal still returns them for a while.
func TestDeletedEntriesAreNotServed(t *testing.T) {
	for _, c := range []struct{ low, high, first, last uint64 }{ // of the entries 4 to 8
		{1, 2, 4, 8}, {1, 4, 5, 8}, {4, 6, 7, 8}, {4, 8, 0, 0}, {1, 10, 0, 0}, {6, 8, 4, 5}, {8, 10, 4, 7}, {10, 11, 4, 8},
	} {
		s, b := scriptedStore(t)
		if err := errors.Join(s.append(nil), s.append(entries(1, 4, 8)), s.removeByRaft(c.low, c.high)); err != nil {
			t.Fatal(err)
		}
		_ = b.StoreLogs(entries(1, 0, 11)) // never fails
		if first, last := must(raftLog{s}.FirstIndex()), must(raftLog{s}.LastIndex()); first != c.first || last != c.last {
			t.Errorf("%+v: the log has %d to %d", c, first, last)
		}
		if first, last := s.bounds(); first != max(c.first, 1) || last != c.last {
			t.Errorf("%+v: readable are %d to %d", c, first, last)
		}
		for i := range uint64(12) {
			if err, kept := s.get(i, &raft.Log{}), i > 0 && i >= c.first && i <= c.last; kept && err != nil || !kept && !errors.Is(err, raft.ErrLogNotFound) {
				t.Errorf("%+v: entry %d: %v", c, i, err)
			}
		}
	}
}

func TestReadOfADamagedEntry(t *testing.T) {
	for name, c := range map[string]struct {
		scanning       bool
		repair         error
		repairs        int
		read, failures bool
	}{
		"it is repaired":             {repairs: 1, read: true},
		"no other replica has it":    {repair: errScripted, repairs: 1},
		"the store can only append":  {repair: logstore.ErrAppendOnly, repairs: 1, failures: true},
		"raft has not started again": {scanning: true},
	} {
		s, b := scriptedStore(t, entries(1, 1, 3)...)
		b.fails["GetLog 2"] = &logstore.LostError{Index: 2}
		repairs := 0
		s.repair = func(uint64) error {
			if repairs++; c.repair == nil {
				clear(b.fails)
			}
			return c.repair
		}
		s.scanning.Store(c.scanning)
		err := s.get(2, &raft.Log{})
		if (err == nil) != c.read || c.repair != nil && !errors.Is(err, c.repair) || repairs != c.repairs || (s.failure() != nil) != c.failures {
			t.Errorf("%s: error %v after %d repairs; the store's failure is %v", name, err, repairs, s.failure())
		}
	}
}

// Once raft runs, a reader could bring back a configuration that raft deletes at that moment.
func TestOnlyAScanCollectsConfigurations(t *testing.T) {
	for _, scanning := range []bool{false, true} {
		s, _ := scriptedStore(t, membersEntry(1, "A"))
		s.scanning.Store(scanning)
		err := s.read(1, &raft.Log{})
		if c, _ := s.confs.latest(); err != nil || (c.index == 1) != scanning {
			t.Errorf("scanning %v: error %v, configuration %v", scanning, err, c)
		}
	}
}

// raft must be restarted if it remembers an end of the log that the installed snapshot does not have (restart.go).
func TestStoreTellsWhetherRaftRemembersAReplacedLog(t *testing.T) {
	for name, c := range map[string]struct {
		snapshot entryID // the log ends at entry 5 of term 1
		low      uint64
		failing  string
		want     []bool
	}{
		"the log is shorter":                 {entryID{Term: 2, Index: 6}, 1, "", []bool{false}},
		"the log is longer":                  {entryID{Term: 2, Index: 4}, 1, "", []bool{true}},
		"it ends at the same entry":          {entryID{Term: 1, Index: 5}, 1, "", []bool{false}},
		"it ends at one of another term":     {entryID{Term: 2, Index: 5}, 1, "", []bool{true}},
		"it ends at one that cannot be read": {entryID{Term: 2, Index: 5}, 1, "GetLog 5", []bool{true}},
		"a conflict follows the snapshot":    {entryID{Term: 1, Index: 2}, 3, "", nil},
	} {
		s, b := scriptedStore(t, entries(1, 1, 5)...)
		var got []bool
		s.onWipe = func(stale bool) { got = append(got, stale) }
		s.repair, b.fails[c.failing] = func(uint64) error { return errScripted }, &logstore.LostError{Index: 5}
		s.installed(c.snapshot.Index, c.snapshot.Term)
		if err := s.removeByRaft(c.low, 5); err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s: error %v, stale %v, want %v", name, err, got, c.want)
		}
	}
}

func TestVoteTakesOneWriteIfTheBackendCan(t *testing.T) {
	s, b := scriptedStore(t)
	var writes []map[string][]byte
	s.setAll = func(values map[string][]byte) error { writes = append(writes, values); return nil }
	err := errors.Join(raftStable{s}.SetUint64(keyLastVoteTerm, 2), raftStable{s}.Set(keyLastVoteCand, []byte("a")))
	if err != nil || len(writes) != 1 || len(writes[0]) != 2 || len(b.calls) > 0 {
		t.Errorf("error %v, shared writes %q, other calls %v", err, writes, b.calls)
	}
}

func TestOtherNumbersAreNoTerms(t *testing.T) {
	s, _ := scriptedStore(t)
	stable, key := raftStable{s}, []byte("other")
	if err := stable.SetUint64(keyCurrentTerm, 2); err != nil {
		t.Fatal(err)
	}
	for _, value := range []uint64{2, 3} {
		if err := stable.SetUint64(key, value); err != nil || must(stable.GetUint64(key)) != value || s.term.Load() != 2 || s.terms.newest() != 2 {
			t.Errorf("storing %d: error %v, stored %d, terms %d and %d", value, err, must(stable.GetUint64(key)), s.term.Load(), s.terms.newest())
		}
	}
}

// gatedAppends is a backend whose appends wait for a gate. Its other writes do not.
type gatedAppends struct {
	backend
	gate *faultyBackend
}

func (b gatedAppends) StoreLogs(logs []*raft.Log) error { return b.gate.StoreLogs(logs) }

// raft counts the entries of a background write as stored. So nothing that raft stores later may be durable before them.
func TestVoteWaitsForTheBackgroundWrite(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		for _, n := range c.Nodes {
			n.hooks.backend = func(b backend) backend { n.disk = &faultyBackend{backend: b}; return gatedAppends{b, n.disk} }
		}
		c.inMemory().Start()
		l := c.Leader()
		before, term := l.Write("before"), l.E.store.term.Load()
		release := l.disk.hang()
		l.Send("x")
		time.Sleep(defaultStallAfter / 4)
		if l.E.Status().Last <= before {
			t.Error("the write is not in the background")
		}
		response := make(chan raft.RPCResponse, 1)
		go l.E.admitOne(raft.RPC{RespChan: response, Command: &raft.RequestVoteRequest{
			RPCHeader: headerOf(c.Others(l)[0]), Term: term + 1, LastLogTerm: term, LastLogIndex: 1000, LeadershipTransfer: true,
		}})
		time.Sleep(defaultStallAfter / 4)
		if stored, voted := must(l.disk.GetUint64(keyCurrentTerm)), must(l.disk.GetUint64(keyLastVoteTerm)); stored != term || voted != term || len(response) > 0 {
			t.Errorf("during a write of term %d, it has stored term %d and a vote in term %d, and sent %d responses", term, stored, voted, len(response))
		}
		release()
		if r := <-response; r.Error != nil || !r.Response.(*raft.RequestVoteResponse).Granted {
			t.Errorf("after the write: %+v, %v", r.Response, r.Error)
		}
	})
}
