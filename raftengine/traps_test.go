package raftengine

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/system/race"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/internal/testkit/enginerig"
	"github.com/diarchy/diarchy/raftengine/internal/oldstore"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
)

// raft's VerifyLeader can confirm a leader that was already replaced, since it counts the
// answer to a heartbeat sent before the call. ReadIndex must not confirm such a leader.
func TestReadIndexWithAnOldHeartbeatAnswer(t *testing.T) {
	t.Run("own connections", func(t *testing.T) { readWhereVerifyLeaderIsWrong(t, false) })
	// If a shared connection was cut, another one replaces it, and the answer to the old
	// heartbeat is lost. So in this case VerifyLeader does not confirm the old leader.
	t.Run("shared connections", func(t *testing.T) { readWhereVerifyLeaderIsWrong(t, true) })
}

func readWhereVerifyLeaderIsWrong(t *testing.T, shared bool) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory()
		old := c.Nodes[0]
		if !shared {
			old.changeStreams(func(s engine.Streams) engine.Streams { return unsharedStreams{s} })
		}
		// These long timeouts have the same effect as a slow clock or a pause: the old leader
		// does not notice that its lease has expired.
		old.hooks.tuning = func(conf *raft.Config) {
			conf.HeartbeatTimeout, conf.ElectionTimeout, conf.LeaderLeaseTimeout = 100*time.Second, 100*time.Second, 100*time.Second
		}
		c.Start()
		if l := c.Leader(); l != old {
			if err := l.E.Transfer(old.ctx(within), old.ID); err != nil {
				t.Fatal(err)
			}
		}
		c.Leader(old)
		old.Write("before")

		// A heartbeat is sent, but its answer is delayed.
		old.Faults.Cut(c.Nodes[1].ID, streamnet.FromNode)
		old.Faults.Cut(c.Nodes[2].ID, streamnet.BothWays)
		old.E.raft.Load().VerifyLeader()
		synctest.Wait()
		now := c.Leader(c.Nodes[1:]...)
		last := now.Write("after")

		verified := old.E.raft.Load().VerifyLeader()
		type answer struct {
			at  engine.Position
			err error
		}
		read := make(chan answer, 1)
		go func() {
			at, err := old.E.ReadIndex(old.ctx(10 * time.Second))
			read <- answer{at, err}
		}()
		synctest.Wait()
		old.Heal()
		if err := verified.Error(); err != nil && !shared {
			t.Fatalf("VerifyLeader answered %v: the interleaving was not reached", err)
		}
		if a := <-read; a.err == nil && a.at < last {
			t.Errorf("ReadIndex answered %d; %d was committed before it was called", a.at, last)
		} else if a.err != nil && engine.HappenedOf(a.err) != engine.No {
			t.Errorf("ReadIndex: %v", a.err)
		}
	})
}

func TestReadIndexCallsShareRounds(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		last := l.Write("a")
		first := l.E.trans.peers.stamp()
		const readers = 500
		errs := make(chan error, readers)
		for range readers {
			go func() {
				at, err := l.E.ReadIndex(l.ctx(within))
				if err == nil && at < last {
					err = fmt.Errorf("read index %d, want at least %d", at, last)
				}
				errs <- err
			}()
		}
		for range readers {
			if err := <-errs; err != nil {
				t.Error(err)
			}
		}
		if rounds := l.E.trans.peers.stamp() - first; rounds > 3 {
			t.Errorf("%d rounds for %d reads at once", rounds, readers)
		}
	})
}

func TestReadIndexWithoutAQuorum(t *testing.T) {
	bubble(t, 3, func(t *testing.T, c *cluster) {
		c.inMemory().Start()
		l := c.Leader()
		f := c.Others(l)[0]
		if _, err := f.E.ReadIndex(f.ctx(time.Second)); !errors.Is(err, engine.ErrNotLeader) || engine.AsError(err).Leader != l.ID {
			t.Errorf("on a follower: %v, leader %q", err, engine.AsError(err).Leader)
		}
		l.Cut()
		if _, err := l.E.ReadIndex(l.ctx(100 * time.Millisecond)); !errors.Is(err, engine.ErrNoQuorum) {
			t.Errorf("on a leader cut off, at once: %v", err)
		}
		if _, err := l.E.ReadIndex(l.ctx(within)); !errors.Is(err, engine.ErrNotLeader) {
			t.Errorf("on a leader cut off, with time to notice: %v", err)
		}
	})
}

// staleSuffix fills the members' directories so that the livelock of issue hashicorp/raft#697 can
// occur. Two members have a snapshot up to index 15, in term 3, and no log entries before that index.
// The third member's log has entries of term 2, from index 11 up to the index "last".
func staleSuffix(t *testing.T, dirs []string, servers raft.Configuration, last uint64) {
	t.Helper()
	for i, dir := range dirs {
		if err := os.MkdirAll(filepath.Join(dir, oldstore.WALDir), 0o700); err != nil {
			t.Fatal(err)
		}
		w, err := wal.Open(filepath.Join(dir, oldstore.WALDir))
		if err != nil {
			t.Fatal(err)
		}
		var logs []*raft.Log
		term := uint64(3)
		if i < 2 {
			logs = []*raft.Log{{Index: 15, Term: 3, Data: []byte("new15")}, {Index: 16, Term: 3, Data: []byte("new16")}}
			files, err := raft.NewFileSnapshotStore(dir, 2, io.Discard)
			if err != nil {
				t.Fatal(err)
			}
			_, trans := raft.NewInmemTransport("")
			sink, err := files.Create(1, 15, 3, servers, 1, trans)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := io.WriteString(sink, "state at 15"); err != nil {
				t.Fatal(err)
			}
			if err := sink.Close(); err != nil {
				t.Fatal(err)
			}
		} else {
			term = 2
			logs = append(logs, &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(servers)})
			for index := uint64(2); index <= last; index++ {
				l := &raft.Log{Index: index, Term: 1, Data: []byte("old")}
				if index > 10 {
					l.Term = 2
				}
				logs = append(logs, l)
			}
		}
		err = errors.Join(w.StoreLogs(logs), w.SetUint64(keyCurrentTerm, term), w.Close())
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestSnapshotLivelockEnds_extended(t *testing.T) {
	// The follower's log ends at the snapshot's index, or after it.
	for _, last := range []uint64{15, 20} {
		t.Run(fmt.Sprint(last), func(t *testing.T) {
			bubble(t, 3, func(t *testing.T, c *cluster) {
				var dirs []string
				for _, n := range c.Nodes {
					dirs = append(dirs, n.Config.Dir)
				}
				staleSuffix(t, dirs, configurationOf(c.First), last)
				c.Start()
				l := c.Leader()
				at := l.Write("written")
				f := c.Nodes[2]
				f.Host.UntilThrough(at)
				if got := f.Host.Data(); !slices.Equal(got, []string{"new16", "written"}) || !slices.Equal(f.Host.Installs(), []engine.Position{15}) {
					t.Errorf("the follower received %v after installs %v", got, f.Host.Installs())
				}
				if n := f.E.restarts.Load(); n != 1 {
					t.Errorf("raft was restarted %d times, want once", n)
				}
				// The follower keeps working and can lead.
				if err := l.E.Transfer(l.ctx(within), f.ID); err != nil {
					t.Fatal(err)
				}
				c.Leader(f)
				f.Write("led by it")
			})
		})
	}
}

// counting is a raft.FSM that counts restores.
type counting struct{ restores atomic.Int64 }

func (*counting) Apply(*raft.Log) any                 { return nil }
func (*counting) Snapshot() (raft.FSMSnapshot, error) { return nil, errNoRaftSnapshots }
func (c *counting) Restore(rc io.ReadCloser) error    { c.restores.Add(1); return rc.Close() }

// rawNode is hashicorp/raft used directly.
type rawNode struct {
	r     *raft.Raft
	fsm   counting
	trans *raft.InmemTransport
	store *wal.WAL
}

func startRaw(t *testing.T, id raft.ServerID, dir string) *rawNode {
	t.Helper()
	n := &rawNode{}
	_, n.trans = raft.NewInmemTransport(raft.ServerAddress(id))
	var err error
	if n.store, err = wal.Open(filepath.Join(dir, oldstore.WALDir)); err != nil {
		t.Fatal(err)
	}
	snaps, err := raft.NewFileSnapshotStore(dir, 2, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger = id, hclog.NewNullLogger()
	if n.r, err = raft.NewRaft(conf, &n.fsm, n.store, n.store, snaps, n.trans); err != nil {
		t.Fatal(err)
	}
	return n
}

func (n *rawNode) stop(t *testing.T) {
	if err := errors.Join(n.r.Shutdown().Error(), n.trans.Close(), n.store.Close()); err != nil {
		t.Error(err)
	}
}

// Shows that the livelock of TestSnapshotLivelockEnds exists: raft alone installs the same
// snapshot again and again. If this test fails, raft was fixed and restart.go can be removed.
func TestSnapshotLivelockIsInRaft(t *testing.T) {
	if race.Enabled {
		t.Skip("it tests only the library")
	}
	base := t.TempDir()
	var dirs []string
	var servers raft.Configuration
	for i := range 3 {
		dirs = append(dirs, filepath.Join(base, string(enginerig.NodeID(i))))
		servers.Servers = append(servers.Servers, raft.Server{ID: raft.ServerID(enginerig.NodeID(i)), Address: raft.ServerAddress(enginerig.NodeID(i))})
	}
	staleSuffix(t, dirs, servers, 20)
	var nodes []*rawNode
	for i, dir := range dirs {
		nodes = append(nodes, startRaw(t, servers.Servers[i].ID, dir))
	}
	for _, a := range nodes {
		for _, b := range nodes {
			if a != b {
				a.trans.Connect(b.trans.LocalAddr(), b.trans)
			}
		}
	}
	const enough = 20
	for limit := time.Now().Add(within); nodes[2].fsm.restores.Load() < enough; {
		if time.Now().After(limit) {
			t.Fatalf("raft installed the snapshot %d times, not %d", nodes[2].fsm.restores.Load(), enough)
		}
		time.Sleep(10 * time.Millisecond)
	}
	for _, n := range nodes {
		n.trans.DisconnectAll()
	}
	for _, n := range nodes {
		n.stop(t)
	}
}

// Before a leader sends the same snapshot to the same follower again, it waits longer each
// time.
func TestRepeatedInstallsBackOff(t *testing.T) {
	p := newPeers(nil)
	req := &raft.InstallSnapshotRequest{Term: 3, LastLogIndex: 15, LastLogTerm: 2}
	var pauses []time.Duration
	for range 10 {
		pauses = append(pauses, p.installPause("n2", 15, 2))
		p.installed("n2", req)
	}
	if pauses[0] != 0 || pauses[1] != installPauseFirst || pauses[9] != installPauseMax || !slices.IsSorted(pauses) {
		t.Errorf("pauses %v", pauses)
	}
	if d := p.installPause("n2", 16, 2); d != 0 {
		t.Errorf("another snapshot waits for %v", d)
	}
	if d := p.installPause("n3", 15, 2); d != 0 {
		t.Errorf("another follower waits for %v", d)
	}
}

// raft's follower commits up to its own last entry, even entries that the leader has not
// checked. So our leader never sends a commit index beyond the entries that it sends.
func TestRaftFollowerCommitsUncheckedEntries(t *testing.T) {
	store := raft.NewInmemStore()
	servers := raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a"}, {ID: "b", Address: "b"}}}
	logs := []*raft.Log{
		{Index: 1, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(servers)},
		{Index: 2, Term: 1, Data: []byte("common")},
		{Index: 3, Term: 2, Data: []byte("of a leader that failed")},
	}
	if err := errors.Join(store.StoreLogs(logs), store.SetUint64(keyCurrentTerm, 2)); err != nil {
		t.Fatal(err)
	}
	applied := make(chan string, 10)
	_, trans := raft.NewInmemTransport("b")
	conf := raft.DefaultConfig()
	conf.LocalID, conf.Logger = "b", hclog.NewNullLogger()
	r, err := raft.NewRaft(conf, applies(applied), store, store, raft.NewDiscardSnapshotStore(), trans)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := errors.Join(r.Shutdown().Error(), trans.Close()); err != nil {
			t.Error(err)
		}
	}()
	_, leader := raft.NewInmemTransport("a")
	defer leader.Close()
	leader.Connect("b", trans)
	// This request contradicts itself: it says that the log ends at index 2 and is committed up
	// to 3. raft's leader builds such a request if its log grows at the same time. The follower
	// "b" does not have the leader's entry 3.
	req := &raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: 3, ID: []byte("a"), Addr: []byte("a")},
		Term:      3, PrevLogEntry: 2, PrevLogTerm: 1, LeaderCommitIndex: 3,
	}
	confined := *req
	confine(&confined, math.MaxUint64)
	if err := leader.AppendEntries("b", "b", &confined, &raft.AppendEntriesResponse{}); err != nil {
		t.Fatal(err)
	}
	if got := <-applied; got != "common" || len(applied) != 0 {
		t.Fatalf("a confined request made it apply %q and %d more", got, len(applied))
	}
	if err := leader.AppendEntries("b", "b", req, &raft.AppendEntriesResponse{}); err != nil {
		t.Fatal(err)
	}
	if got := <-applied; got != "of a leader that failed" {
		t.Errorf("raft's own request made it apply %q; raft may be fixed", got)
	}
}

// applies is a raft.FSM that sends the applied data to a channel.
type applies chan string

func (a applies) Apply(l *raft.Log) any             { a <- string(l.Data); return nil }
func (applies) Snapshot() (raft.FSMSnapshot, error) { return nil, errNoRaftSnapshots }
func (applies) Restore(io.ReadCloser) error         { return nil }

func TestConfine(t *testing.T) {
	big := make([]byte, appendBytesMax/2)
	req := &raft.AppendEntriesRequest{PrevLogEntry: 10, LeaderCommitIndex: 14, Entries: []*raft.Log{
		{Index: 11, Data: big}, {Index: 12, Data: big}, {Index: 13, Data: big}, {Index: 14},
	}}
	confine(req, math.MaxUint64)
	if len(req.Entries) != 2 || req.LeaderCommitIndex != 12 {
		t.Errorf("%d entries with commit index %d, want 2 with 12", len(req.Entries), req.LeaderCommitIndex)
	}
	one := &raft.AppendEntriesRequest{Entries: []*raft.Log{{Index: 1, Data: make([]byte, 2*appendBytesMax)}}}
	if confine(one, math.MaxUint64); len(one.Entries) != 1 {
		t.Error("an entry above the limit must be sent alone")
	}
	heartbeat := &raft.AppendEntriesRequest{Term: 3}
	if confine(heartbeat, math.MaxUint64); heartbeat.LeaderCommitIndex != 0 {
		t.Error("confine changed a heartbeat")
	}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// During a transfer of leadership, raft repeats a failed read at once. In a bubble, a loop without a
// pause would keep the time from passing, and so the transfer from ending.
func TestFailedReadOfRaftPauses(t *testing.T) {
	bubble(t, 1, func(t *testing.T, c *cluster) {
		c.Start()
		log, began := raftLog{c.Leader().E.store}, time.Now()
		if err := log.GetLog(1000, new(raft.Log)); err == nil || time.Now().Equal(began) {
			t.Errorf("the read has ended after %s with the error %v", time.Since(began), err)
		}
	})
}
