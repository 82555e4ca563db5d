package repair

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine/internal/logstore"
	"github.com/hashicorp/raft"
)

// How a replica repairs a damaged log before raft reads it.
//
// First it asks the other replicas for the damaged entries and stores them again. If no replica
// has them, it truncates the log before the first damaged entry, and the leader sends the rest
// again. Truncating must not destroy an entry that another replica needs. So one of these
// conditions must hold: no readable entry follows the damaged ones; a majority has confirmed
// another replica as leader; or all other voters have answered. If none of these holds, the
// replica does not start, and its log stays as it is. A replica that has truncated its log votes
// with restrictions until the log has reached its old end (lostend.go).

// healPatience is how long a start waits for other replicas. Then the start fails, and the
// framework retries it.
const (
	healPatience = 10 * time.Second
	healPause    = 200 * time.Millisecond
	// repairPatience is how long a repair waits for other replicas while raft runs. It is short,
	// since raft's main goroutine may be waiting for the repair.
	repairPatience = time.Second
)

// ErrStock is the error of Heal for a damaged log in a group with option stock.
var ErrStock = engine.BeyondRepair(errors.New("a group with option stock repairs no log; replace this replica (diarchy group replace GROUP OLD NEW) or, if the group has no majority without it, recover the group (diarchy group recover)"))

// Heal repairs the log before raft starts.
func (h *Healer) Heal(ctx context.Context) error {
	if h.Disk == nil {
		return nil
	}
	d, err := h.Disk.Damage(0)
	if err != nil {
		return err
	}
	if d.Uncertain { // the log may be longer than it looks, so no snapshot is known to replace it
		w := &logRepair{h: h, damage: d}
		w.findDamage()
		return w.heal(ctx)
	}
	base, err := h.removeReplacedLog()
	if err != nil {
		return err
	}
	if err := h.removeLostSnapshotEntry(base); err != nil {
		return err
	}
	if d, err = h.Disk.Damage(base); err != nil {
		return err
	}
	w := &logRepair{h: h, base: base, damage: d}
	if w.findDamage(); !w.needed() {
		return nil
	}
	return w.heal(ctx)
}

// removeReplacedLog removes a log that an installed snapshot has replaced. A crash during the
// install can leave such a log behind. removeReplacedLog returns the index of the newest
// readable snapshot.
func (h *Healer) removeReplacedLog() (base uint64, err error) {
	for {
		all := h.Snapshots.Intact()
		if len(all) == 0 {
			return 0, nil
		}
		newest := all[0]
		first, last := h.Log.Bounds()
		var l raft.Log
		fits := last == 0 || first > newest.Index ||
			last >= newest.Index && (h.Log.Read(newest.Index, &l) != nil || l.Term == newest.Term)
		if fits {
			return newest.Index, nil
		}
		damaged := h.Snapshots.Damaged()
		if err := h.Snapshots.Verify(newest.ID); h.Snapshots.Damaged() > damaged {
			continue
		} else if err != nil {
			return 0, err
		}
		h.Logger.Info("removing a log that is older than the newest snapshot", "last", last, "snapshot", newest.Index)
		return newest.Index, h.Log.Remove(first, last)
	}
}

// removeLostSnapshotEntry makes the log begin after the newest snapshot if the entry at the
// snapshot's index is damaged. This is possible only before raft starts: a running raft needs
// that entry, but a starting raft takes the entry's term from the snapshot.
func (h *Healer) removeLostSnapshotEntry(base uint64) error {
	var l raft.Log
	if base == 0 || !logstore.IsLost(h.Log.Read(base, &l)) {
		return nil
	}
	if h.Snapshots.Verify(h.Snapshots.Intact()[0].ID) != nil {
		return nil // the newest snapshot is damaged, so raft uses the previous one
	}
	first, _ := h.Log.Bounds()
	h.Logger.Warn("damaged entries are deleted: the newest snapshot covers them", "snapshot", base)
	return h.Log.Remove(first, base)
}

// logRepair is one repair of a log.
type logRepair struct {
	h      *Healer
	base   uint64 // index of the newest snapshot
	damage logstore.Damage

	runs []question // each is a run of damaged entries and the readable entry after it
	// cut is the index from which the log must be truncated, or 0. needsLeader is true if the
	// truncation may remove readable entries. Then another replica must lead, or all other
	// voters must have answered.
	cut         uint64
	needsLeader bool
}

// recordedEnd returns the last entry that the log ever stored.
func (w *logRepair) recordedEnd() entryID {
	return entryID{Term: w.damage.EndTerm, Index: w.damage.EndIndex}
}

func (w *logRepair) needed() bool { return len(w.runs) > 0 || w.cut != 0 }

// String describes the damage.
func (w *logRepair) String() string {
	switch {
	case w.damage.Cause != nil:
		return "the end of the log is unknown, because " + w.damage.Cause.Error()
	case w.damage.Uncertain:
		return "the end of the log is unknown, because a part of it is damaged or missing"
	case w.needsLeader:
		return fmt.Sprintf("the snapshot with the entries before %d is damaged or missing", w.cut)
	}
	var parts []string
	for _, q := range w.runs {
		parts = append(parts, span(q.first, q.last))
	}
	if w.cut != 0 {
		parts = append(parts, fmt.Sprintf("all entries from %d on", w.cut))
	}
	return strings.Join(parts, ", ") + ": damaged on this disk"
}

func span(first, last uint64) string {
	if first == last {
		return fmt.Sprintf("entry %d", first)
	}
	return fmt.Sprintf("entries %d to %d", first, last)
}

// findDamage sorts the damaged entries into runs, and decides whether to truncate.
func (w *logRepair) findDamage() {
	first, last := w.h.Log.Bounds()
	switch {
	case w.damage.Uncertain:
		w.cut, w.needsLeader = max(first, 1), true
		return
	case last != 0 && first > w.base+1:
		// Entries before the first one in the log are missing, and no readable snapshot contains
		// their effects.
		w.cut, w.needsLeader = first, true
		return
	case w.damage.EndIndex > last:
		w.cut = last + 1
	}
	for i := 0; i < len(w.damage.Lost); {
		n := i + 1
		for n < len(w.damage.Lost) && w.damage.Lost[n] == w.damage.Lost[n-1]+1 {
			n++
		}
		q := question{first: w.damage.Lost[i], last: w.damage.Lost[n-1]}
		var l raft.Log
		switch err := w.h.Log.Read(q.last+1, &l); {
		case err == nil:
			q.anchor = entryID{Index: l.Index, Term: l.Term}
			w.runs = append(w.runs, q)
		default: // the damaged entries are the last of the log
			w.cut = q.first
			if end := w.recordedEnd(); end.Index == q.last {
				q.anchor = end
				w.runs = append(w.runs, q)
			}
		}
		i = n
	}
}

// heal repairs or truncates the log, so that raft can start on it.
func (w *logRepair) heal(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, healPatience)
	defer cancel()
	if len(w.h.Replica.Others()) == 0 {
		return engine.BeyondRepair(fmt.Errorf("%s, and the group has no other replica that could have a copy: %s", w, engine.AdviceNoCopy))
	}
	if w.h.Stock {
		return fmt.Errorf("%s, and %w", w, ErrStock)
	}
	w.h.Logger.Warn("the log is damaged; fetching the damaged entries from other replicas", "damaged", w.String())
	for {
		heard := w.askAll(ctx)
		if err := w.storeReceived(heard); err != nil && !errors.Is(err, logstore.ErrAppendOnly) {
			return err
		}
		if len(w.runs) == 0 && w.cut == 0 {
			w.h.Logger.Info("the log is repaired")
			return nil
		}
		if w.mayTruncate(heard) {
			return w.truncate(heard)
		}
		t := time.NewTimer(healPause)
		select {
		case <-t.C:
		case <-ctx.Done():
			t.Stop()
			return fmt.Errorf("%s; %w (%s): start the group's other nodes; if no majority of them is intact, see 'diarchy group recover'", w, engine.ErrAwaitsRepair, heard)
		}
	}
}

// replies are the other replicas' answers to one round of questions.
type replies struct {
	of map[raft.ServerID][]answer
	// voters counts the other voters. The field "running" counts those of them that answered
	// and run raft.
	voters, running int
}

func (r replies) String() string {
	return fmt.Sprintf("%d of %d other voters are running", r.running, r.voters)
}

// allHeard reports whether there are other voters and all of them answered. Then every entry
// that a majority stored is on at least one of them.
func (r replies) allHeard() bool { return r.voters > 0 && r.running == r.voters }

// safeEnd returns the end of the leader's log or, without a leader, the latest end of the other
// voters' logs. The latter is known only if all of them have answered. No entry after the returned
// end was committed with the help of this replica's acknowledgement.
func (r replies) safeEnd() (end entryID, known bool) {
	leads := false
	for _, as := range r.of {
		for _, a := range as {
			if a.verdict == verdictLeads && !leads {
				leads, end = true, entryID{}
			}
			if leads == (a.verdict == verdictLeads) && end.Before(a.end) {
				end = a.end
			}
		}
	}
	return end, leads || r.allHeard()
}

// allEndBefore reports whether no other voter's log reaches an index, so that its entry is not committed.
func (r replies) allEndBefore(index uint64) bool {
	end, _ := r.safeEnd()
	return r.allHeard() && end.Index < index
}

// leaderProbe asks for an entry that no replica holds. A leader answers it with verdictLeads,
// and any other replica with verdictLacks.
var leaderProbe = question{first: 1, last: 1, anchor: entryID{Index: 1, Term: ^uint64(0)}}

// askAll asks all other replicas for the damaged entries. If there are none to ask for, it sends
// leaderProbe, which shows whether another replica leads.
func (w *logRepair) askAll(ctx context.Context) replies {
	if len(w.runs) == 0 || w.needsLeader {
		return w.h.askOthers(ctx, []question{leaderProbe})
	}
	return w.h.askOthers(ctx, w.runs)
}

// askOthers asks all other members in parallel.
func (h *Healer) askOthers(ctx context.Context, questions []question) replies {
	r := replies{of: map[raft.ServerID][]answer{}}
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, s := range h.Replica.Others() {
		if s.Suffrage == raft.Voter {
			r.voters++
		}
		all.Go(func() {
			var as []answer
			for _, q := range questions {
				a, err := h.ask(ctx, engine.NodeID(s.ID), q)
				if err != nil {
					h.Logger.Debug("a replica did not answer a question about damaged entries", "peer", s.ID, "err", err)
					return
				}
				as = append(as, a)
			}
			mu.Lock()
			defer mu.Unlock()
			r.of[s.ID] = as
			if s.Suffrage == raft.Voter && as[0].running {
				r.running++
			}
		})
	}
	all.Wait()
	return r
}

// storeReceived stores the entries from the answers.
func (w *logRepair) storeReceived(heard replies) error {
	if w.needsLeader {
		return nil
	}
	var left []question
	for i, q := range w.runs {
		began := q.first
		for _, as := range heard.of {
			if len(as) <= i || as[i].verdict != verdictGiven || !matches(as[i].entries, q) {
				continue
			}
			if err := w.h.Disk.Repair(as[i].entries); err != nil {
				return fmt.Errorf("store the received entries: %w", err)
			}
			if q.first += uint64(len(as[i].entries)); q.first > q.last {
				break
			}
		}
		if q.first <= q.last {
			left = append(left, q)
		} else if began == w.cut {
			w.cut = 0 // the repaired run was the end of the log
		}
	}
	w.runs = left
	return nil
}

// matches reports whether entries answer q: they begin at q.first, have no gap, end at q.last
// or before, and have no later term than the anchor.
func matches(entries []*raft.Log, q question) bool {
	for i, l := range entries {
		if l.Index != q.first+uint64(i) || l.Index > q.last || l.Term > q.anchor.Term {
			return false
		}
	}
	return len(entries) > 0
}

// mayTruncate reports whether the log may be cut off at the first entry that is still damaged.
// The top of this file has the conditions. A single voter must not truncate, since it would
// elect itself without the lost entries.
func (w *logRepair) mayTruncate(heard replies) bool {
	readable := w.needsLeader || slices.ContainsFunc(w.runs, func(q question) bool { return w.cut == 0 || q.first < w.cut })
	_, known := heard.safeEnd()
	return heard.voters > 0 && (!readable || known)
}

// truncate removes the log from the first damaged entry on. It first makes the log's old end
// durable, because the replica's votes depend on it (lostend.go).
func (w *logRepair) truncate(heard replies) error {
	from := w.cut
	if len(w.runs) > 0 {
		from = w.runs[0].first
	}
	end := w.oldEnd()
	if theirs, known := heard.safeEnd(); known && theirs.Before(end) && end != UnknownEnd {
		end = theirs
	}
	if err := w.h.LostEnd.set(end); err != nil {
		return err
	}
	if err := w.h.Disk.Cut(from); err != nil {
		return fmt.Errorf("truncate the log before entry %d: %w", from, err)
	}
	if err := w.h.Log.Reload(); err != nil {
		return err
	}
	if err := w.h.LostEnd.clearIfReached(w.h.ownEnd()); err != nil {
		return err
	}
	w.h.Logger.Warn("the log was truncated before its first damaged entry; the leader sends the rest again", "first damaged", from, "old end", end.Index)
	return nil
}

// oldEnd returns the entry at which the log ended. If that is unknown, it returns an entry
// that is certainly not earlier.
func (w *logRepair) oldEnd() entryID {
	_, last := w.h.Log.Bounds()
	end := w.recordedEnd()
	if lost, on := w.h.LostEnd.Get(); on && end.Before(lost) {
		end = lost
	}
	var l raft.Log
	if w.h.Log.Read(last, &l) == nil && end.Before(entryID{Term: l.Term, Index: l.Index}) {
		end = entryID{Term: l.Term, Index: l.Index}
	}
	switch afterAll := (entryID{Term: w.h.Log.Term() + 1}); {
	case w.damage.Uncertain && end.Before(afterAll): // any number of entries may be missing at the end
		end = afterAll
	case !w.damage.Uncertain && end.Index < last: // the last entry's term is unknown
		end = entryID{Term: w.h.Log.Term(), Index: max(end.Index, last, w.damage.EndIndex) + uint64(len(w.damage.Lost))}
	}
	return end
}

// RepairEntry restores an entry that was found damaged while the replica runs, and the damaged
// entries next to it. If no replica has these entries, but they are older than the newest
// snapshot, RepairEntry deletes them.
func (h *Healer) RepairEntry(index uint64) error {
	if h.Disk == nil {
		return logstore.ErrAppendOnly
	}
	select {
	case h.repairing <- struct{}{}:
		defer func() { <-h.repairing }()
	case <-h.Replica.Context().Done():
		return engine.ErrStopped
	}
	var l raft.Log
	if h.Disk.GetLog(index, &l) == nil {
		return nil // another goroutine has repaired the entry
	}
	if h.Log.Cached(index, &l) {
		return h.Disk.Repair([]*raft.Log{&l})
	}
	w := &logRepair{h: h, runs: []question{h.lostRunAround(index)}}
	err, uncommitted := h.Disk.Repair(nil), false
	if err == nil {
		ctx, cancel := context.WithTimeout(h.Replica.Context(), repairPatience)
		defer cancel()
		heard := w.askAll(ctx)
		if err := w.storeReceived(heard); err != nil {
			return err
		}
		if len(w.runs) == 0 || index < w.runs[0].first {
			h.Logger.Warn("damaged entries were restored from another replica", "first", index)
			return nil
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		err, uncommitted = fmt.Errorf("no other replica has a copy (%s)", heard), heard.allEndBefore(index)
	}
	lost, snapshot := w.runs[0], h.Snapshots.Newest().Index
	if err = fmt.Errorf("%s: damaged on this disk, and %w", span(lost.first, lost.last), err); index > snapshot && !uncommitted {
		return err
	} else if index >= snapshot {
		// A running raft needs this entry, so it cannot be deleted now. The next start does that. A
		// leader that went on would never commit again.
		return h.Log.Fail(err)
	}
	first, _ := h.Log.Bounds()
	h.Logger.Warn("damaged entries are deleted: the newest snapshot covers them", "first", lost.first, "snapshot", snapshot)
	return h.Log.Remove(first, min(lost.last, snapshot-1))
}

// RepairScrubbed repairs the damage that the journal's scrubber found.
func (h *Healer) RepairScrubbed() {
	d, err := h.Disk.Damage(0)
	for _, index := range d.Lost {
		if err = h.RepairEntry(index); err != nil {
			break
		}
	}
	if err != nil {
		h.Logger.Warn("the log is damaged and not repaired yet; the repair is retried when the entries are needed", "err", err)
	}
}

// lostRunAround returns the run of damaged entries around an index, with the entry after the
// run as the anchor. At the end of the log, the anchor is the last entry itself, whose term was
// noted when it was stored.
func (h *Healer) lostRunAround(index uint64) question {
	first, last := h.Log.Bounds()
	q := question{first: index, last: index}
	var l raft.Log
	for q.first > first && logstore.IsLost(h.Log.Read(q.first-1, &l)) {
		q.first--
	}
	for q.last < last {
		if !logstore.IsLost(h.Log.Read(q.last+1, &l)) {
			q.anchor = entryID{Term: l.Term, Index: l.Index}
			return q
		}
		q.last++
	}
	q.anchor = h.Log.LastStored()
	return q
}
