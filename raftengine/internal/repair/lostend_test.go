package repair

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	_ "github.com/diarchy/diarchy/internal/testkit/onethread" // for the bubbles
	"github.com/diarchy/diarchy/raftengine/internal/snapstore"
	"github.com/diarchy/diarchy/storage/memfs"
	"github.com/hashicorp/raft"
)

// stubLog has only an end. Its values can be neither read nor written if err is set.
type stubLog struct {
	Log
	end entryID
	err error
}

func (l stubLog) End() entryID               { return l.end }
func (l stubLog) Get([]byte) ([]byte, error) { return nil, l.err }
func (l stubLog) Set(_, _ []byte) error      { return l.err }
func (stubLog) Read(uint64, *raft.Log) error { return raft.ErrLogNotFound }

// stubReplica takes itself for the leader.
type stubReplica struct{ others []raft.Server }

func (r stubReplica) Others() []raft.Server                            { return r.others }
func (stubReplica) Context() context.Context                           { return context.Background() }
func (stubReplica) RunsRaft() bool                                     { return true }
func (stubReplica) ReadIndex(context.Context) (engine.Position, error) { return 0, nil }
func (stubReplica) LostEndChanged()                                    {}

// stubStreams connects each dial with one healer.
type stubStreams struct {
	engine.Streams
	to *Healer
}

func (s stubStreams) Dial(context.Context, engine.NodeID, engine.Plane, engine.GroupIdentity) (net.Conn, error) {
	near, far := net.Pipe()
	go func() { _ = s.to.serveRepair(far) }()
	return near, nil
}

func newHealer(t *testing.T, end entryID, others ...raft.Server) *Healer {
	t.Helper()
	h, err := New(Config{Replica: stubReplica{others}, Log: stubLog{end: end}, Snapshots: new(snapstore.Store), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	return h
}

func TestWhichLeadersAreFollowed(t *testing.T) {
	for _, x := range []struct {
		lost    entryID
		follows bool // the leader of term 5
	}{
		{entryID{}, true},
		{entryID{Term: 5, Index: 9}, true},
		{entryID{Term: 6, Index: 9}, false},
		{UnknownEnd, false},
		{survivorsEnd, true},
		{entryID{Term: 6}, true}, // any number of entries of term 5 may be missing
	} {
		d := LostEnd{end: x.lost}
		if err := d.CheckLeader("n2", 5); (err == nil) != x.follows {
			t.Errorf("lost end %+v: %v", x.lost, err)
		}
	}
}

func TestLostEndThatCannotBeReadOrSaved(t *testing.T) {
	broken := stubLog{err: errors.New("injected")}
	if _, err := SavedEnd(broken); !errors.Is(err, broken.err) {
		t.Errorf("reading: %v", err)
	}
	h := newHealer(t, entryID{})
	h.Log = broken
	if err := h.LostEnd.BeginEmpty(); !errors.Is(err, broken.err) {
		t.Errorf("saving: %v", err)
	}
}

func TestSurvivorWaitsOnlyForOtherVoters(t *testing.T) {
	for suffrage, waits := range map[raft.ServerSuffrage]bool{raft.Voter: true, raft.Nonvoter: false} {
		h := newHealer(t, entryID{Term: termsPerRank, Index: 9}, raft.Server{ID: "n2", Suffrage: suffrage})
		if err := h.LostEnd.BeginEmpty(); err != nil {
			t.Fatal(err)
		}
		if _, on := h.LostEnd.Get(); on != waits {
			t.Errorf("beside a %s, it waits: %v", suffrage, on)
		}
	}
}

func TestWarningNamesARecovery(t *testing.T) {
	for _, end := range []entryID{survivorsEnd, {Term: termsPerRank, Index: 9}} {
		if d := (LostEnd{end: end}); !strings.Contains(d.Warning(), "being recovered") {
			t.Errorf("%+v: %s", end, d.Warning())
		}
	}
}

func TestLastEntryIsTheLatestOfLogSnapshotAndLostEnd(t *testing.T) {
	h := newHealer(t, entryID{Term: 2, Index: 5})
	var err error
	if h.Snapshots, err = snapstore.Open(memfs.New(), "/", h.Logger); err != nil {
		t.Fatal(err)
	}
	sink, err := h.Snapshots.Create(1, 7, 2, raft.Configuration{}, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
	for lost, want := range map[uint64]uint64{6: 7, 8: 8} {
		h.LostEnd.end = entryID{Term: 2, Index: lost}
		if got := h.LastEntry(); got.Index != want {
			t.Errorf("the log ends at 5, the snapshot at 7, and the lost end at %d: %+v", lost, got)
		}
	}
}

// Entries that the leader has appended since the loss do not delay this replica's vote.
func TestLostEndOnlyFalls(t *testing.T) {
	for leaders, want := range map[uint64]uint64{7: 7, 20: 9} {
		synctest.Test(t, func(t *testing.T) {
			h := newHealer(t, entryID{Term: 2, Index: 5}, raft.Server{ID: "n2"})
			h.Streams = stubStreams{to: newHealer(t, entryID{Term: 2, Index: leaders})}
			h.LostEnd.end = entryID{Term: 2, Index: 9}
			ctx, cancel := context.WithTimeout(t.Context(), trueEndEvery+time.Millisecond)
			defer cancel()
			h.LostEnd.AskForTrueEnd(ctx)
			if got, _ := h.LostEnd.Get(); got.Index != want {
				t.Errorf("the leader's log ends at %d; the lost end has gone from 9 to %d", leaders, got.Index)
			}
		})
	}
}
