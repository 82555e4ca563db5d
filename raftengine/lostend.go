package raftengine

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// lostEnd remembers where the log ended before its last entries were lost. The replica may have
// acknowledged the lost entries, and a leader may have counted the acknowledgements. So until
// the log has reached its old end again, the replica does not campaign, and votes as if it
// still had the lost entries. It stores and acknowledges new entries as usual.
//
// This preserves raft's guarantee: every elected leader has all committed entries.
//
// A replica that starts without a log may have lost one, and cannot know where it ended. So it
// grants no vote at all until it learns a safe end from the leader or from all other voters
// (see replies.safeEnd).
//
// A survivor of a recovery (recover.go) waits in the same way, while its log ends with the recovery
// entry. Otherwise a majority of the survivors could elect a leader without the most complete log.
//
// The end is saved under keyLostEnd before the log is truncated.
type lostEnd struct {
	e *replica

	appended chan struct{} // signals that the log has grown

	mu  sync.Mutex
	end entryID // zero: nothing is lost
}

// unknownEnd stands for the end of a log that is lost as a whole.
var unknownEnd = entryID{Term: ^uint64(0), Index: ^uint64(0)}

// survivorsEnd stands for the end of the most complete survivor's log, until it is known. It is not
// saved, because the log shows that it is needed.
var survivorsEnd = entryID{Term: ^uint64(0), Index: ^uint64(0) - 1}

var keyLostEnd = []byte("LostEnd")

// load reads the lost end that this replica saved before it was restarted, if any.
func (d *lostEnd) load() error {
	b, err := raftStable{d.e.store}.Get(keyLostEnd)
	if err != nil && err.Error() != logstore.NotFound {
		return fmt.Errorf("read the lost end of the log: %w", err)
	}
	if len(b) == 16 {
		d.end = entryID{Term: binary.LittleEndian.Uint64(b), Index: binary.LittleEndian.Uint64(b[8:])}
	}
	return nil
}

// get returns the lost end, or false if nothing is lost.
func (d *lostEnd) get() (entryID, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.end, d.end != entryID{}
}

// set saves an end. The zero entryID means that nothing is lost any more.
func (d *lostEnd) set(end entryID) error {
	var b []byte
	if end != (entryID{}) {
		b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, end.Term), end.Index)
	}
	if err := (raftStable{d.e.store}).Set(keyLostEnd, b); err != nil {
		return fmt.Errorf("save the lost end of the log: %w", err)
	}
	d.mu.Lock()
	d.end = end
	d.mu.Unlock()
	d.e.wake()
	return nil
}

// beginEmpty is called before a start. It saves unknownEnd if the replica has no log, and makes a
// survivor of a recovery wait for the others.
func (d *lostEnd) beginEmpty() error {
	_, on := d.get()
	isVoter := func(s raft.Server) bool { return s.Suffrage == raft.Voter }
	switch own := d.e.ownEnd(); {
	case on:
	case own == entryID{}:
		return d.set(unknownEnd)
	case isRecoveryTerm(own.Term) && slices.ContainsFunc(d.e.otherMembers(), isVoter):
		d.mu.Lock()
		d.end = survivorsEnd
		d.mu.Unlock()
		signal(d.appended)
	}
	return nil
}

// onAppend is called after each append, with the entry that now ends the log. If the old end is
// unknown, it makes askForTrueEnd ask the other replicas at once.
func (d *lostEnd) onAppend(end entryID) error {
	if lost, _ := d.get(); lost == unknownEnd || lost == survivorsEnd {
		signal(d.appended)
	}
	return d.clearIfReached(end)
}

// clearIfReached ends the restrictions when the log has reached its old end.
func (d *lostEnd) clearIfReached(end entryID) error {
	lost, on := d.get()
	if !on || end.Before(lost) {
		return nil
	}
	d.e.log.Info("the log is complete again; this replica votes and may lead again", "end", end.Index)
	return d.set(entryID{})
}

// ownEnd returns the last entry that this replica has, in its log or in a snapshot.
func (e *replica) ownEnd() entryID {
	end := e.store.end()
	if s := e.snaps.Newest(); end.Before(s) {
		return s
	}
	return end
}

// lastEntry returns the last entry that this replica may have acknowledged.
func (e *replica) lastEntry() entryID {
	end := e.ownEnd()
	if lost, on := e.lostEnd.get(); on && end.Before(lost) && lost != survivorsEnd {
		return lost
	}
	return end
}

// warning returns the text for Status.
func (d *lostEnd) warning() string {
	switch lost, on := d.get(); {
	case !on:
	case lost == unknownEnd:
		return "this replica started without a log: it neither votes nor leads until a leader has sent it one"
	case isRecoveryTerm(lost.Term) || lost == survivorsEnd:
		return "the group is being recovered: waiting until every voter on the new list runs, and the one with the most complete log leads"
	default:
		return fmt.Sprintf("this replica has lost the end of its log, up to entry %d: until another replica has sent it again, this one cannot lead and votes only for candidates that have it", lost.Index)
	}
	return ""
}

// trueEndEvery is how often the replica asks the other replicas where their logs end.
const trueEndEvery = time.Second

// askForTrueEnd lowers the saved end if the other replicas' logs end earlier.
func (d *lostEnd) askForTrueEnd(ctx context.Context) {
	t := time.NewTicker(trueEndEvery)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-d.appended:
		case <-ctx.Done():
			return
		}
		lost, on := d.get()
		if !on {
			return
		}
		theirs, known := d.e.askOthers(ctx, []question{leaderProbe}).safeEnd()
		if known && theirs.Before(lost) {
			if err := d.set(theirs); err != nil {
				return // the replica stops
			}
		}
		if err := d.clearIfReached(d.e.ownEnd()); err != nil {
			return
		}
	}
}

var errEndLost = errors.New("raftengine: this replica has lost the end of its log and does not campaign")

// refuse answers a request that this replica must refuse while the end of its log is lost. It
// returns false if raft may have the request.
func (d *lostEnd) refuse(rpc raft.RPC) bool {
	lost, on := d.get()
	if !on {
		return false
	}
	t, term := d.e.trans, d.e.store.term.Load()
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(d.e.id), Addr: t.EncodePeer(d.e.id, t.LocalAddr())}
	switch req := rpc.Command.(type) {
	case *raft.RequestVoteRequest:
		if (entryID{Term: req.LastLogTerm, Index: req.LastLogIndex}).Before(lost) {
			rpc.Respond(&raft.RequestVoteResponse{RPCHeader: header, Term: term}, nil)
			return true
		}
	case *raft.RequestPreVoteRequest:
		if (entryID{Term: req.LastLogTerm, Index: req.LastLogIndex}).Before(lost) {
			rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: header, Term: term}, nil)
			return true
		}
	case *raft.TimeoutNowRequest:
		rpc.Respond(nil, errEndLost)
		return true
	}
	return false
}
