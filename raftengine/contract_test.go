package raftengine

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/hashicorp/raft"
)

var contractSeeds = flag.Int("contract-seeds", 4, "how many sequences of calls TestStoresAgainstRaft runs on each store")

// TestStoresAgainstRaft_extended makes the calls that hashicorp/raft v1.7.3 makes, on each of our stores and
// on raft's own store in memory, and compares the two after every call. The files are tiny. The
// replica may restart between any two calls; with the journal, its power may also fail there.
//
// Each method of contractRun that has the name of a function of raft makes that function's calls.
// raft has further callers that this engine never reaches: takeSnapshot, restoreUserSnapshot,
// RecoverCluster, and compactLogs for stores that are not monotonic.
func TestStoresAgainstRaft_extended(t *testing.T) {
	for _, kind := range []string{storeJournal, storeWAL, storeBolt} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			seeds := max(1, *contractSeeds/race.Fewer)
			if kind == storeJournal {
				seeds *= 8 // its disk is in memory
			}
			for seed := range uint64(seeds) {
				t.Run(fmt.Sprint(seed), func(t *testing.T) {
					dir := t.TempDir()
					synctest.Test(t, func(t *testing.T) {
						r := &contractRun{t: t, kind: kind, dir: dir, seed: seed, rng: rand.New(rand.NewPCG(seed, 34)), want: raft.NewInmemStore()}
						r.run(60)
					})
				})
			}
		})
	}
}

// contractRun is one sequence of calls.
type contractRun struct {
	t         *testing.T
	kind, dir string
	seed      uint64
	rng       *rand.Rand
	disk      *memfs.FS // nil for the old stores
	e         *replica  // only its storage is open
	calls     []string

	restartOdds int // a restart follows one in so many calls

	want      *raft.InmemStore
	snapshots []entryID // newest first
	term      uint64
	commit    uint64
	compacted map[uint64]*raft.Log // the entries that compaction has deleted
	// undeleted is the end of the log that the previous call deleted.
	undeleted []*raft.Log
	replaced  bool // the previous call replaced the log by a snapshot, and the next one deletes it
}

func (r *contractRun) run(steps int) {
	r.restartOdds = []int{2, 4, 10, 30}[r.seed%4]
	if r.kind == storeJournal {
		r.disk = memfs.New()
		r.must(storage.MkdirAll(r.disk, r.dir, 0o700))
	}
	r.compacted = map[uint64]*raft.Log{}
	defer r.close()
	r.open()
	r.setCurrentTerm()
	r.storeLogs(1, 1)
	r.commit = 1
	all := []func() bool{
		r.setCurrentTerm, r.persistVote, r.dispatchLogs, r.dispatchLogs, r.dispatchLogs, r.appendEntries, r.appendEntries,
		r.installSnapshot, r.ownSnapshot, r.ownSnapshot,
	}
	for range steps {
		all[r.rng.IntN(len(all))]()
	}
}

// The functions that make calls return false if a restart has interrupted them.

func (r *contractRun) setCurrentTerm() bool {
	r.term++
	r.must(errors.Join(raftStable{r.e.store}.SetUint64(keyCurrentTerm, r.term), r.want.SetUint64(keyCurrentTerm, r.term)))
	return r.called("SetUint64(CurrentTerm, %d)", r.term)
}

var keyVoteTerm, keyVoteCandidate = []byte("LastVoteTerm"), []byte("LastVoteCand")

func (r *contractRun) persistVote() bool {
	r.must(raftStable{r.e.store}.SetUint64(keyVoteTerm, r.term))
	if !r.called("SetUint64(LastVoteTerm, %d)", r.term) { // the previous vote must stay whole until the candidate is set
		return false
	}
	candidate := []byte(enginerig.NodeID(r.rng.IntN(20)))
	r.must(errors.Join(raftStable{r.e.store}.Set(keyVoteCandidate, candidate), r.want.SetUint64(keyVoteTerm, r.term), r.want.Set(keyVoteCandidate, candidate)))
	return r.called("Set(LastVoteCand, %s)", candidate)
}

// dispatchLogs appends as a leader does, or a follower without a conflict.
func (r *contractRun) dispatchLogs() bool { return r.storeLogs(r.end()+1, 1+r.rng.IntN(8)) }

// appendEntries replaces uncommitted entries by those of a new leader.
func (r *contractRun) appendEntries() bool {
	last := r.end()
	if last == r.commit || !r.setCurrentTerm() {
		return false
	}
	from := r.between(r.commit+1, last)
	for i := from; i <= last; i++ {
		r.undeleted = append(r.undeleted, r.entry(i))
	}
	return r.deleteRange(from, last) && r.storeLogs(from, 1+r.rng.IntN(3))
}

// installSnapshot installs a snapshot that ends after the log, or at an entry that the log has with
// another term. The transfer may break.
func (r *contractRun) installSnapshot() bool {
	if !r.setCurrentTerm() {
		return false
	}
	at := entryID{Term: r.term, Index: r.between(r.commit+1, r.end()+3)}
	if !r.saveSnapshot(r.e.snaps.Create, at) {
		return false
	}
	meta, payload, err := r.e.snaps.Open(r.e.snaps.Intact()[0].ID)
	r.must(err)
	r.must(errors.Join(r.e.fsm.Restore(payload), payload.Close()))
	first, last := r.bounds()
	r.replaced = true
	return r.called("Open(%s)", meta.ID) && (last == 0 || r.deleteRange(first, last))
}

// ownSnapshot makes the calls of Engine.Snapshot.
func (r *contractRun) ownSnapshot() bool {
	if r.commit == r.end() {
		return true
	}
	r.commit = r.between(r.commit+1, r.end())
	if !r.saveSnapshot(r.e.snaps.CreateOwn, entryID{Term: r.entry(r.commit).Term, Index: r.commit}) || len(r.snapshots) < snapstore.Kept {
		return false
	}
	first, _ := r.bounds()
	if first > r.snapshots[1].Index {
		return true
	}
	high := r.between(first, r.snapshots[1].Index)
	for i := first; i <= high; i++ {
		r.compacted[i] = r.entry(i)
	}
	r.must(errors.Join(r.e.store.remove(first, high), r.want.DeleteRange(first, high)))
	return r.called("compact(%d, %d)", first, high)
}

func snapshotPayload(at entryID) []byte {
	return bytes.Repeat(fmt.Append(nil, at), int(at.Index%3*1000))
}

func (r *contractRun) saveSnapshot(create func(raft.SnapshotVersion, uint64, uint64, raft.Configuration, uint64, raft.Transport) (raft.SnapshotSink, error), at entryID) bool {
	time.Sleep(time.Millisecond) // the time is part of a snapshot's name
	_, trans := raft.NewInmemTransport("")
	sink, err := create(1, at.Index, at.Term, contractMembers(0), 1, trans)
	r.must(err)
	defer sink.Cancel() // closes the file; does nothing after Close
	_, err = sink.Write(snapshotPayload(at))
	r.must(err)
	if !r.called("Create(%v), Write", at) {
		return false
	}
	if r.rng.IntN(8) == 0 {
		r.must(sink.Cancel())
		r.called("Cancel")
		return false
	}
	r.must(sink.Close())
	r.commit, r.snapshots = at.Index, append([]entryID{at}, r.snapshots[:min(len(r.snapshots), snapstore.Kept-1)]...)
	return r.called("Close")
}

func contractMembers(index uint64) raft.Configuration {
	return configurationOf([]engine.Member{{ID: "n1"}, {ID: engine.NodeID(fmt.Sprint("x", index))}})
}

func (r *contractRun) storeLogs(from uint64, count int) bool {
	var logs, copies []*raft.Log
	for i := from; i < from+uint64(count); i++ {
		l := raft.Log{Index: i, Term: r.term}
		switch r.rng.IntN(8) {
		case 0:
			l.Type = raft.LogNoop
		case 1:
			l.Type, l.Data = raft.LogConfiguration, raft.EncodeConfiguration(contractMembers(i))
		default:
			l.Data = bytes.Repeat([]byte{byte(r.rng.Uint32())}, r.rng.IntN([]int{2, 100, 6000}[r.rng.IntN(3)]))
			l.Extensions = [][]byte{nil, {extControl}, {extMarker}}[r.rng.IntN(3)]
		}
		c := l
		c.Data = bytes.Clone(l.Data)
		logs, copies = append(logs, &l), append(copies, &c)
	}
	r.must(errors.Join(raftLog{r.e.store}.StoreLogs(logs), r.want.StoreLogs(copies)))
	return r.called("StoreLogs(%d to %d)", from, from+uint64(count)-1)
}

func (r *contractRun) deleteRange(low, high uint64) bool {
	r.must(errors.Join(raftLog{r.e.store}.DeleteRange(low, high), r.want.DeleteRange(low, high)))
	return r.called("DeleteRange(%d, %d)", low, high)
}

// called follows each call. It compares the stores, and may restart the replica.
func (r *contractRun) called(format string, args ...any) (goesOn bool) {
	r.calls = append(r.calls, fmt.Sprintf(format, args...))
	defer func() { r.undeleted, r.replaced = nil, false }()
	r.compare()
	if r.rng.IntN(2) == 0 {
		time.Sleep(10 * time.Second) // the journal does its background work, and keeps its files small
	}
	if r.rng.IntN(r.restartOdds) != 0 {
		return true
	}
	r.restart()
	r.compare()
	return false
}

func (r *contractRun) restart() {
	disk := r.disk
	if r.kind == storeJournal && r.rng.IntN(2) == 0 {
		r.calls = append(r.calls, "power cut")
		disk = disk.Crash(r.rng)
	}
	r.calls = append(r.calls, "restart")
	r.close()
	r.disk = disk
	r.open()
	// A start finishes an install that was interrupted.
	if first, last := r.bounds(); len(r.snapshots) > 0 && last != 0 {
		if s := r.snapshots[0]; last < s.Index || first <= s.Index && r.entry(s.Index).Term != s.Term {
			r.must(r.want.DeleteRange(first, last))
		}
	}
	// The journal makes the deletion of the log's end durable with the next append.
	if _, last := r.e.store.bounds(); r.kind == storeJournal && len(r.undeleted) > 0 && last >= r.undeleted[0].Index {
		r.must(r.want.StoreLogs(r.undeleted))
	}
}

// open does what a start does before it calls NewRaft. No log may count as damaged.
func (r *contractRun) open() {
	c := &engine.Config{
		Dir: r.dir, Self: "n1", Options: map[string]string{logStoreOption: r.kind}, Host: enginerig.NewRecorder(r.t), Logger: slog.New(slog.DiscardHandler),
	}
	hooks := testHooks{fileBytes: 16 << 10}
	if r.disk != nil {
		c.FS = r.disk
	}
	r.e = newEngine(c, must(settingsOf(c)))
	r.must(r.e.openStorage(c, hooks))
	r.e.healer.Stock = true // then any damage is an error
	r.must(r.e.healer.Heal(r.t.Context()))
	base := r.e.snaps.Newest().Index
	r.e.confs.reset(1, contractMembers(0))
	r.e.store.scanning.Store(true)
	defer r.e.store.scanning.Store(false)
	for i, last := base+1, must(raftLog{r.e.store}.LastIndex()); i <= last; i++ {
		r.must(raftLog{r.e.store}.GetLog(i, new(raft.Log)))
	}
}

func (r *contractRun) close() {
	r.e.Stop(nil)
	<-r.e.Done()
}

func (r *contractRun) compare() {
	r.compareLogs()
	stable := raftStable{r.e.store}
	for _, key := range [][]byte{keyCurrentTerm, keyVoteTerm} {
		if got, err := stable.GetUint64(key); got != must(r.want.GetUint64(key)) || err != nil && (got != 0 || err.Error() != logstore.NotFound) {
			r.fatalf("%s is %d, %v", key, got, err)
		}
	}
	want, _ := r.want.Get(keyVoteCandidate)
	if got, err := stable.Get(keyVoteCandidate); !bytes.Equal(got, want) || err != nil && err.Error() != logstore.NotFound {
		r.fatalf("the vote is %q, %v; want %q", got, err, want)
	}
	var listed []entryID
	for _, m := range r.e.snaps.Intact() {
		at := entryID{Term: m.Term, Index: m.Index}
		_, payload, err := r.e.snaps.Open(m.ID)
		r.must(err)
		if b := must(io.ReadAll(payload)); payload.Close() != nil || !bytes.Equal(b, snapshotPayload(at)) || m.Size != int64(len(b)) {
			r.fatalf("snapshot %s has the wrong content", m.ID)
		}
		listed = append(listed, at)
	}
	if !slices.Equal(listed, r.snapshots) {
		r.fatalf("the snapshots are %v, want %v", listed, r.snapshots)
	}
}

func (r *contractRun) compareLogs() {
	log := raftLog{r.e.store}
	first, last := r.bounds()
	gotFirst, gotLast := must(log.FirstIndex()), must(log.LastIndex())
	// The journal deletes whole files. So after a restart it may have more of the entries that a
	// snapshot covers.
	if r.kind == storeJournal && gotLast != 0 && (last == 0 || gotFirst < first) {
		if last == 0 {
			first = gotLast + 1
		}
		if len(r.snapshots) == 0 || first-1 > r.snapshots[0].Index {
			r.fatalf("deleted entries are back: the log has %d to %d", gotFirst, gotLast)
		}
		for i := first - 1; i >= gotFirst; i-- {
			if l := new(raft.Log); log.GetLog(i, l) != nil || !sameEntry(l, r.compacted[i]) {
				r.fatalf("entry %d is back, but not as it was compacted", i)
			}
		}
		r.must(log.remove(gotFirst, first-1))
		first, _ = r.bounds()
		gotFirst, gotLast = must(log.FirstIndex()), must(log.LastIndex())
	}
	if gotFirst != first || gotLast != last {
		r.fatalf("the log has %d to %d, want %d to %d", gotFirst, gotLast, first, last)
	}
	var got raft.Log // used again and again, as callers may
	newest := uint64(1)
	for i := max(first, 2) - 1; i <= last+1; i++ {
		want := r.entry(i)
		if err := log.GetLog(i, &got); want == nil && err != raft.ErrLogNotFound || want != nil && (err != nil || !sameEntry(&got, want)) { // raft compares with ==
			r.fatalf("entry %d: %v; its term is %d", i, err, got.Term)
		}
		if want == nil {
			continue
		}
		other := first + last - i // reading it must not change the cached entry that "got" points into
		if err := r.e.disk.GetLog(other, &got); err != nil || !sameEntry(&got, r.entry(other)) {
			r.fatalf("entry %d on the disk: %v; its term is %d", other, err, got.Term)
		}
		if want.Type == raft.LogConfiguration && !r.replaced {
			newest = i
		}
	}
	if c, _ := r.e.confs.latest(); c.index != newest && max(c.index, newest) > r.commit {
		r.fatalf("the newest membership is that of entry %d, want %d", c.index, newest)
	}
}

func sameEntry(a, b *raft.Log) bool {
	return b != nil && a.Index == b.Index && a.Term == b.Term && a.Type == b.Type && bytes.Equal(a.Data, b.Data) && bytes.Equal(a.Extensions, b.Extensions)
}

// entry returns an entry of raft's own store, or nil.
func (r *contractRun) entry(index uint64) *raft.Log {
	l := new(raft.Log)
	if r.want.GetLog(index, l) != nil {
		return nil
	}
	return l
}

func (r *contractRun) bounds() (first, last uint64) {
	return must(r.want.FirstIndex()), must(r.want.LastIndex())
}

// end is raft's getLastIndex.
func (r *contractRun) end() uint64 { return max(must(r.want.LastIndex()), r.commit) }

func (r *contractRun) between(low, high uint64) uint64 { return low + r.rng.Uint64N(high-low+1) }

func (r *contractRun) must(err error) {
	r.t.Helper()
	if err != nil {
		r.fatalf("%v", err)
	}
}

func (r *contractRun) fatalf(format string, args ...any) {
	r.t.Helper()
	r.t.Fatalf("%s\nthe last calls: %q", fmt.Sprintf(format, args...), r.calls[max(0, len(r.calls)-12):])
}
