package kv

import (
	"bytes"
	"cmp"
	"slices"
	"sort"
	"unsafe"

	"github.com/diarchy/diarchy/fsm"
)

// recent keeps the newest changes of a machine's items, for watches. It is not part of the
// replicated state: each replica collects it from the commands that it executes, and a
// restored replica begins with nothing.
//
// Invariant: the numbers of changes[first:] never decrease.
type recent struct {
	changes []changed
	first   int // earlier changes are dropped, but their memory is not freed yet
	bytes   int
	// The newest changes that were dropped. A watch can continue only from a position that
	// includes these changes. From an earlier position, it would miss some of them.
	dropped        uint64 // the number of the newest dropped change without a time
	droppedExpiry  uint64 // the number of the newest dropped change with a time
	droppedExpires int64  // the latest of those times
}

// changed is one change. It has the key's new item, or the removed item.
type changed struct {
	*item
	number uint64 // the command's number; a change in a tick has the next command's number
	// at orders the changes that no command has asked for, and is 0 for the others. It is the item's
	// expiry, or the time of the tick with the notice, which is later than that of any earlier Position.
	at   int64
	time int64 // the group's, at the change
	kind ChangeKind
}

// recentBytesMax limits the changes that one machine keeps. All machines of a process share a
// budget, so a machine may keep fewer (budget.go).
const recentBytesMax = 8 << 20

const changedOverhead = 104

// size is the memory that keeping the change takes.
func (c *changed) size() int { return len(c.key) + len(c.value) + changedOverhead }

// isTickAfter reports whether no command has asked for the change, and the position is only the number of the command
// before it. A read returns that number also when it has seen the change.
func (c *changed) isTickAfter(p Position) bool {
	return c.at != 0 && p == Position{Number: c.number - 1}
}

// note records a change that the present command or tick has made.
func (m *Machine) note(kind ChangeKind, it *item) {
	c := changed{item: it, number: m.exec.index, time: m.exec.now, kind: kind}
	switch {
	case kind == Expired:
		// Drop the value. A watch can skip the commands that do not concern it, but not the expiries
		// since the last command, so many of those must fit.
		c.at, c.item = it.expires, &item{key: bytes.Clone(it.key), revision: it.revision, expires: it.expires}
	case c.number > m.done:
		c.at = m.exec.now
	}
	m.recent.changes = append(m.recent.changes, c)
	m.recent.bytes += c.size()
}

// appendEvents appends an event for each change after the first "count". Its topic is the key. No
// change is dropped during a batch, so all replicas append the same.
func (r *recent) appendEvents(out []fsm.Output, count int) []fsm.Output {
	for _, c := range r.changes[count:] {
		out = append(out, fsm.Event(unsafe.String(&c.key[0], len(c.key)), nil)) // a key is immutable and not empty
	}
	return out
}

// cut removes the changes of a transaction that was undone.
func (r *recent) cut(count int) {
	for _, c := range r.changes[count:] {
		r.bytes -= c.size()
	}
	clear(r.changes[count:])
	r.changes = r.changes[:count]
}

// trimRecent drops the oldest changes until the others fit into bytesMax. It runs between two
// commands.
func (m *Machine) trimRecent(bytesMax int) {
	m.recent.trim(bytesMax)
	m.share.resize(m.recent.bytes)
}

// ForgetChanges drops what the machine keeps for watches, up to the command with the given number and the group's
// time after it. A purge calls it, because those changes have deleted keys and values.
func (m *Machine) ForgetChanges(number uint64, time int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	bytesKept := 0
	for _, c := range m.recent.after(number) {
		isEarlierTick := bytesKept == 0 && c.number == number+1 && c.at != 0 && c.at <= time
		if !isEarlierTick {
			bytesKept += c.size()
		}
	}
	m.trimRecent(bytesKept)
}

func (r *recent) trim(bytesMax int) {
	for r.bytes > bytesMax {
		c := &r.changes[r.first]
		if c.at != 0 {
			r.droppedExpiry, r.droppedExpires = c.number, max(r.droppedExpires, c.at)
		} else {
			r.dropped = c.number
		}
		r.bytes -= c.size()
		*c = changed{}
		r.first++
	}
	if kept := len(r.changes) - r.first; kept < cap(r.changes)/8 {
		r.changes, r.first = slices.Clone(r.changes[r.first:]), 0 // free the large array of a machine that has become idle
	} else if r.first > len(r.changes)/2 {
		n := copy(r.changes, r.changes[r.first:])
		clear(r.changes[n:])
		r.changes, r.first = r.changes[:n], 0
	}
}

// covers reports whether all changes after a position are kept.
func (r *recent) covers(p *Position) bool {
	return p.Number >= r.dropped && (p.Number >= r.droppedExpiry || p.expired >= r.droppedExpires)
}

// The method "after" returns the changes of all commands after the one with the given number.
func (r *recent) after(number uint64) []changed {
	kept := r.changes[r.first:]
	return kept[sort.Search(len(kept), func(i int) bool { return kept[i].number > number }):]
}

// position returns the position that includes everything up to now. The group's time also advances with entries that
// the machine does not get. A position must follow it, or a replica that was restored since then would refuse the position.
func (m *Machine) position(groupTime int64) Position {
	p := Position{Number: m.done, expired: max(m.now, groupTime)}
	due := m.store.due()
	if due == 0 || due > p.expired {
		return p
	}
	p.expired = due - 1 // some items have expired, but are not removed yet: see sweepMax
	for _, c := range m.recent.after(m.done) {
		if c.at > p.expired {
			p.skip++
		}
	}
	return p
}

// watch answers a query of a Watch: first the changes since the query's position. While the
// watch still reads the items that existed at its start, the answer also has the next of these
// items.
func (m *Machine) watch(r *request, q fsm.Query) []byte {
	here := m.position(q.Time)
	w := watched{at: r.position, listing: r.listing, room: min(cmp.Or(r.limit, m.limits.answer), m.limits.answer) - watchedHeadMax}
	switch {
	case r.begin:
		w.at = here
	case w.at.Number > max(q.Index, m.done): // this replica has not reached the watch's position yet
		return appendWatched(&w)
	default:
		w.at.Number = min(w.at.Number, m.done) // the group has skipped the commands after m.done, so the machine never got them
	}
	if w.gone = !m.recent.covers(&w.at); w.gone {
		return appendWatched(&w)
	}
	ahead := m.changesAfter(&w, r, here)
	if w.gone {
		return appendWatched(&watched{gone: true, at: r.position})
	}
	if !w.more && (!ahead || r.listing) { // the existing items are those of this replica's position
		w.at = here
		w.more = r.listing && !m.existing(&w, r)
		w.listing = w.more
	}
	w.due = m.store.due()
	return appendWatched(&w)
}

// changesAfter adds the changes after w.at, and sets w.more if there is no room for all, or w.gone if one is
// from before r.since. It reports whether the watch is ahead: it has seen a tick or a time that this replica, which
// is at "here", has not reached yet.
func (m *Machine) changesAfter(w *watched, r *request, here Position) (ahead bool) {
	changes, seen := m.recent.after(w.at.Number), uint64(0)
	for i := range changes {
		c := &changes[i]
		if c.at != 0 && c.at <= w.at.expired {
			continue
		}
		if seen++; seen <= w.at.skip {
			continue
		}
		wanted := bytes.HasPrefix(c.key, r.key) && (!r.listing || bytes.Compare(c.key, r.after) <= 0)
		if wanted && c.time < r.since {
			if w.gone = !c.isTickAfter(r.position); w.gone {
				return false
			}
			wanted = false
		}
		if w.more = wanted && !w.add(c, r.keysOnly); w.more {
			return false
		}
		w.at.skip = seen
		if last := i+1 == len(changes) || changes[i+1].number > c.number; last && c.number <= m.done {
			w.at.Number, w.at.skip, seen = c.number, 0, 0
		}
		if wanted {
			w.changes[len(w.changes)-1].Position = w.at
		}
	}
	return w.at.Number == m.done && (seen < w.at.skip || here.expired < w.at.expired)
}

// The method "existing" adds the items whose keys come after r.after, as they are now. It
// returns false if there is no room for all.
func (m *Machine) existing(w *watched, r *request) (all bool) {
	all = true
	m.store.byKey.AscendGreaterOrEqual(&item{key: listStart(r)}, func(it *item) bool {
		if !bytes.HasPrefix(it.key, r.key) {
			return false
		}
		if it.expired(w.at.expired) || len(r.after) > 0 && bytes.Equal(it.key, r.after) {
			return true
		}
		all = w.add(&changed{item: it, kind: Existing}, r.keysOnly)
		return all
	})
	return all
}

// watchedHeadMax is an upper limit for the size of an answer without its changes.
const watchedHeadMax = 128

// add adds a change if there is room for it. The first change always fits.
func (w *watched) add(c *changed, keysOnly bool) bool {
	out := Change{Kind: c.kind, Item: Item{Key: string(c.key), Revision: c.revision, Expires: c.expires}}
	if !keysOnly && !out.Removed() {
		out.Item.Value = c.value
	}
	w.room -= out.bytesMax()
	if w.room < 0 && len(w.changes) > 0 {
		return false
	}
	w.changes = append(w.changes, out)
	return true
}
