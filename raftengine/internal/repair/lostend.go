package repair

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"

	"github.com/diarchy/diarchy/internal/base/flow/notify"
)

// LostEnd remembers where the log ended before its last entries were lost. The replica may have
// acknowledged the lost entries, and a leader may have counted the acknowledgements. So until
// the log has reached its old end again, the replica does not campaign, and votes as if it
// still had the lost entries. It stores and acknowledges new entries as usual.
//
// This preserves raft's guarantee: every elected leader has all committed entries.
//
// A replica that starts without a log may have lost one, with its term and its membership. It cannot tell a former
// leader from the present one, and with its responses a former leader would confirm reads and commit entries again.
// So it grants no vote, refuses every leader, and asks the sender to have its leadership confirmed. That confirmation
// comes from a majority without this replica. It therefore meets every majority that has elected a later leader, in a
// voter that has kept its term. The end of the confirmed leader's log, which is in that leader's term, is then the lost
// end, and the replica refuses the leaders of earlier terms (CheckLeader). A new member is a learner, whose response
// the leader does not need, so it waits for that one question only.
//
// While such a replica catches up, the memberships in its log are outdated, so the ends of those members' logs prove
// nothing. Therefore only a leader can replace UnknownEnd, and it stays saved until the log is complete.
//
// A survivor of a recovery (raftengine.Recover) waits in the same way, while its log ends with the recovery
// entry. Otherwise a majority of the survivors could elect a leader without the most complete log.
//
// The end is saved under keyLostEnd before the log is truncated.
type LostEnd struct {
	h *Healer

	askNow chan struct{} // buffers one signal for AskForTrueEnd

	mu      sync.Mutex
	end     entryID       // zero: nothing is lost
	refused raft.ServerID // the leader that CheckLeader has last refused
}

// UnknownEnd stands for the end of a log that is lost as a whole.
var UnknownEnd = entryID{Term: ^uint64(0), Index: ^uint64(0)}

// survivorsEnd stands for the end of the most complete survivor's log, until it is known. It is not
// saved, because the log shows that it is needed.
var survivorsEnd = entryID{Term: ^uint64(0), Index: ^uint64(0) - 1}

var keyLostEnd = []byte("LostEnd")

// SavedEnd returns the lost end that is saved beside a log, or zero.
func SavedEnd(l Log) (end logstore.EntryID, err error) {
	b, err := l.Get(keyLostEnd)
	if err != nil && err.Error() != logstore.NotFound {
		return end, fmt.Errorf("read the lost end of the log: %w", err)
	}
	if len(b) == 16 {
		end = entryID{Term: binary.LittleEndian.Uint64(b), Index: binary.LittleEndian.Uint64(b[8:])}
	}
	return end, nil
}

// AcceptLoss deletes the lost end that is saved beside the log of a stopped replica.
func AcceptLoss(l Log) error { return l.Set(keyLostEnd, nil) }

// Get returns the lost end, or false if nothing is lost.
func (d *LostEnd) Get() (entryID, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.end, d.end != entryID{}
}

// set saves an end. The zero entryID means that nothing is lost any more.
func (d *LostEnd) set(end entryID) error {
	var b []byte
	if end != (entryID{}) {
		b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, end.Term), end.Index)
	}
	if err := d.h.Log.Set(keyLostEnd, b); err != nil {
		return fmt.Errorf("save the lost end of the log: %w", err)
	}
	d.mu.Lock()
	d.end = end
	d.mu.Unlock()
	d.h.Replica.LostEndChanged()
	return nil
}

// BeginEmpty is called before a start. It saves UnknownEnd if the replica has no log, and makes a
// survivor of a recovery wait for the others.
func (d *LostEnd) BeginEmpty() error {
	_, on := d.Get()
	isVoter := func(s raft.Server) bool { return s.Suffrage == raft.Voter }
	switch own := d.h.ownEnd(); {
	case on:
	case own == entryID{}:
		return d.set(UnknownEnd)
	case IsRecoveryTerm(own.Term) && slices.ContainsFunc(d.h.Replica.Others(), isVoter):
		d.mu.Lock()
		d.end = survivorsEnd
		d.mu.Unlock()
		d.askSoon()
	}
	return nil
}

var errUnconfirmedLeader = errors.New("raftengine: the follower has lost its log, and follows only a leader that a majority has confirmed without it")

// CheckLeader returns an error if the replica must not respond to the leader of the given term. It does not block.
func (d *LostEnd) CheckLeader(leader raft.ServerID, term uint64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if term >= leastLeaderTerm(d.end) {
		return nil
	}
	d.refused = leader
	d.askSoon()
	return errUnconfirmedLeader
}

// leastLeaderTerm returns the earliest term whose leader a replica with the given lost end may follow.
func leastLeaderTerm(lost entryID) uint64 {
	if lost == survivorsEnd || lost.Index == 0 { // these name no entry, and the replica has kept its term (see oldEnd)
		return 0
	}
	return lost.Term
}

// OnAppend is called after each append, with the entry that now ends the log. If the old end is
// unknown, it makes AskForTrueEnd ask the other replicas at once.
func (d *LostEnd) OnAppend(end entryID) error {
	if lost, _ := d.Get(); lost == survivorsEnd {
		d.askSoon()
	}
	return d.clearIfReached(end)
}

func (d *LostEnd) askSoon() { notify.Poke(d.askNow) }

// clearIfReached ends the restrictions when the log has reached its old end.
func (d *LostEnd) clearIfReached(end entryID) error {
	lost, on := d.Get()
	if !on || end.Before(lost) {
		return nil
	}
	d.h.Logger.Info("the log is complete again; this replica votes and may lead again", "end", end.Index)
	return d.set(entryID{})
}

// ownEnd returns the last entry that this replica has, in its log or in a snapshot.
func (h *Healer) ownEnd() entryID {
	end := h.Log.End()
	if s := h.Snapshots.Newest(); end.Before(s) {
		return s
	}
	return end
}

// LastEntry returns the last entry that this replica may have acknowledged.
func (h *Healer) LastEntry() entryID {
	end := h.ownEnd()
	if lost, on := h.LostEnd.Get(); on && end.Before(lost) && lost != survivorsEnd {
		return lost
	}
	return end
}

// Warning returns the text for Status.
func (d *LostEnd) Warning() string {
	switch lost, on := d.Get(); {
	case !on:
	case lost == UnknownEnd:
		return "this replica started without a log: it takes no part until a majority of the voters, without this replica, has confirmed a leader"
	case IsRecoveryTerm(lost.Term) || lost == survivorsEnd:
		return "the group is being recovered: waiting until every voter on the new list runs, and the one with the most complete log leads"
	default:
		return fmt.Sprintf("this replica is new, or has lost the end of its log: until another replica has sent it the entries up to %d, it cannot lead and votes only for candidates that have them", lost.Index)
	}
	return ""
}

// trueEndEvery is how often the replica asks the other replicas where their logs end.
const trueEndEvery = time.Second

// AskForTrueEnd runs until the log is complete. Meanwhile it lowers the lost end if the other replicas' logs end earlier.
func (d *LostEnd) AskForTrueEnd(ctx context.Context) {
	t := time.NewTicker(trueEndEvery)
	defer t.Stop()
	atStart, _ := d.Get()
	for {
		select {
		case <-t.C:
		case <-d.askNow:
		case <-ctx.Done():
			return
		}
		lost, on := d.Get()
		if !on {
			return
		}
		// After an error the replica stops, which ends ctx.
		switch {
		case lost == UnknownEnd:
			d.confirmLeader(ctx)
		case atStart != UnknownEnd:
			_ = d.lower(ctx, lost)
		}
		_ = d.clearIfReached(d.h.ownEnd()) // a snapshot completes the log without an append
	}
}

// lower saves the end of the other replicas' logs, if that is known and before the lost end.
func (d *LostEnd) lower(ctx context.Context, lost entryID) error {
	theirs, known := d.h.askOthers(ctx, []question{leaderProbe}).safeEnd()
	if !known || !theirs.Before(lost) {
		return nil
	}
	return d.set(theirs)
}

// confirmLeader asks the last refused leader whether it leads. If so, the end of its log replaces UnknownEnd.
func (d *LostEnd) confirmLeader(ctx context.Context) {
	d.mu.Lock()
	leader := d.refused
	d.mu.Unlock()
	if leader == "" {
		return
	}
	a, err := d.h.ask(ctx, engine.NodeID(leader), leaderProbe)
	if err != nil || a.verdict != verdictLeads {
		return
	}
	d.mu.Lock()
	d.end = a.end
	d.mu.Unlock()
	d.h.Replica.LostEndChanged()
}
