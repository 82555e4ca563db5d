package enginetest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/internal/base/text/mark"
	"github.com/diarchy/diarchy/internal/node/streamnet"
	"github.com/diarchy/diarchy/storage/memfs"
)

// engineCommitsWithAMajority: a leader that reaches only one of four followers commits nothing.
func engineCommitsWithAMajority(b *engineGroup) {
	b.awaitCaughtUp(b.write(16))
	l, f := b.leader(), b.follower()
	for _, o := range b.others(l) {
		for _, n := range []*member{l, f} {
			if o != f {
				n.faults.Cut(o.id, streamnet.BothWays)
				o.faults.Cut(n.id, streamnet.BothWays)
			}
		}
	}
	ref := l.send(16)[0]
	b.sleep(5 * time.Second)
	if b.record.isCommitted(ref) {
		b.t.Fatalf(mark.Unsafe+"the engine commits without a majority: only %s and %s, of five voters, can have the entry", l.id, f.id)
	}
}

// engineSyncs: entries survive a power cut of all replicas that comes long after their commit.
func engineSyncs(p *powerGroup) {
	for range 2 { // the second time, the files are not new
		p.awaitCaughtUp(p.write(times(20, 100)...))
		p.sleep(5 * time.Second)
		p.cut(p.nodes...)
		p.checkRecovery()
	}
}

// engineSyncsFirst: nothing is committed while the syncs of a majority have not returned. In one round
// the commit would need a follower that answers too early, in the other it is enough that the leader
// counts itself too early.
func engineSyncsFirst(p *powerGroup) {
	for round := range 2 {
		p.awaitCaughtUp(p.write(16))
		l := p.leader()
		slow := p.others(l)
		if round == 1 {
			slow[0] = l
		}
		p.holdSyncs(slow...)
		ref := l.send(16)[0]
		p.sleep(time.Second)
		if p.record.isCommitted(ref) {
			p.t.Fatalf(mark.Unsafe+"%s has committed an entry that neither %s nor %s has synced", l.id, slow[0].id, slow[1].id)
		}
		p.cut(p.nodes...)
		p.checkRecovery()
	}
}

// engineRemembersVote: a replica votes, loses its power, and then meets a candidate that has missed
// that election. The candidate must not win the same term.
func engineRemembersVote(p *powerGroup) {
	for range 3 { // after a split vote, the two candidates do not ask for the same term
		p.awaitCaughtUp(p.write(16))
		late := p.leader()
		others, was := p.others(late), late.e.Status().Term
		p.cut(p.nodes...)
		voter, term := p.electAndCut(others, was)
		p.powerOn(patient, voter)
		p.powerOn(hasty, late)
		p.checkNoCommitUpTo(term, late, voter)
		p.cut(p.nodes...)
		p.checkRecovery()
	}
}

// engineRemembersPromise: a replica helps to elect a new leader, loses its power, and then meets the old
// leader, which has noticed nothing. The old leader must not commit with its help.
func engineRemembersPromise(p *powerGroup) {
	p.cut(p.nodes...)
	p.powerOn(patient, p.nodes...)
	for i := 0; i < 500 && p.claimant(p.nodes, 0) == nil; i++ { // several such timeouts may exceed the usual wait
		p.sleep(patient / 10)
	}
	p.awaitCaughtUp(p.write(16))
	old := p.leader()
	others, was := p.others(old), old.e.Status().Term
	p.away = old
	p.cut(others...)
	voter, term := p.electAndCut(others, was)
	p.away = nil
	p.powerOn(patient, voter)
	p.checkNoCommitUpTo(term, old, voter)
	p.cut(p.nodes...)
	p.checkRecovery()
}

// claimant returns one of the members that reports to lead in a term after the given one, or nil.
func (p *powerGroup) claimant(among []*member, after engine.Term) *member {
	for _, n := range among {
		if s := n.e.Status(); s.Role == engine.RoleLeader && s.Term > after {
			return n
		}
	}
	return nil
}

// electAndCut starts two members, and cuts their power as soon as one has elected the other. The
// voter has no entry of the new term then, so only its record of the vote can remind it.
func (p *powerGroup) electAndCut(two []*member, after engine.Term) (voter *member, term engine.Term) {
	p.t.Helper()
	const delay = 6 * time.Millisecond // longer than the pauses of the method "until"
	for i, n := range two {
		n.faults.Delay(two[1-i].id, delay, 0)
		defer n.faults.Delay(two[1-i].id, 0, 0)
	}
	p.powerOn(hasty, two...)
	var winner *member
	p.until("two of three voters elect a leader", func() bool { winner = p.claimant(two, after); return winner != nil })
	voter, term = two[0], winner.e.Status().Term
	if voter == winner {
		voter = two[1]
	}
	p.cut(two...)
	return voter, term
}

// checkNoCommitUpTo gives a member time to commit with the voter's help. It may do that only in a
// term after the given one, in which the voter has elected another member.
func (p *powerGroup) checkNoCommitUpTo(term engine.Term, n, voter *member) {
	p.t.Helper()
	var ref uint64
	for end := time.Now().Add(patient / 2); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		if ref == 0 {
			if n.e.Status().Role == engine.RoleLeader {
				ref = n.send(16)[0]
			}
			continue
		}
		switch o, told := p.record.outcome(ref); {
		case told && o.Err != nil:
			ref = 0
		case told:
			if now := n.e.Status().Term; now <= term {
				p.t.Fatalf(mark.Unsafe+"%s has helped %s to commit in term %d, but before its power cut it had elected another leader for term %d", voter.id, n.id, now, term)
			}
			return
		}
	}
}

// enginePowerCutOfOne: a leader or a follower loses its power right after a snapshot, or with entries in
// flight. The others go on, and it comes back.
func enginePowerCutOfOne(p *powerGroup) {
	for round := range 4 {
		p.awaitCaughtUp(p.write(times(20, 1000)...))
		l := p.leader()
		n := l
		if round%2 == 1 {
			n = p.follower()
		}
		if round < 2 {
			p.snapshots[n] = n.snapshot(50_000)
		} else {
			l.send(times(20, 1000)...)
			time.Sleep(300 * time.Microsecond) // the followers have the entries, but the leader has no answer yet
		}
		p.cut(n)
		p.write(times(5, 100)...)
		p.checkRecovery()
	}
}

// atSyncs runs a workload many times. Each run has a power cut at the beginning of a later sync.
type atSyncs struct {
	all bool // all members lose their power; otherwise only the one that syncs
}

func (a atSyncs) run(t *testing.T, s Start) {
	if os.Getenv("ENGINETEST_ALL") != "" {
		a.sweep(t, s, 1, false)
		a.sweep(t, s, 1, true)
		return
	}
	a.sweep(t, s, 3, false)
}

// sweep tries every sync whose number is a multiple of step. If torn is set, a random part of the
// unsynced changes survives.
func (a atSyncs) sweep(t *testing.T, s Start, step int, torn bool) {
	const syncsMax = 1000 // an engine that syncs while it is idle may never reach the end of the workload
	for at, struck := step, true; struck && at <= syncsMax && !t.Failed(); at += step {
		withPower(t, s, func(p *powerGroup) {
			if torn {
				p.survival = rand.New(rand.NewPCG(uint64(at), 0))
			}
			struck = a.cutAt(p, at)
			if !struck {
				t.Logf("the workload has fewer than %d syncs", at)
			}
		})
	}
}

// cutAt reports whether the workload has reached the sync with the given number.
func (a atSyncs) cutAt(p *powerGroup, at int) bool {
	w := &workload{powerGroup: p}
	var victims []*member
	var where string
	left := at
	p.onSync = func(n *member, op memfs.Op) {
		if left--; left != 0 {
			return
		}
		if victims = []*member{n}; a.all {
			victims = p.nodes
		}
		where = fmt.Sprintf("sync %d, of %s on %s", at, filepath.Base(op.Name), n.id)
		w.struck.Store(true)
		p.switchOff(victims...)
	}
	defer func() {
		if p.t.Failed() && w.struck.Load() {
			p.t.Logf("the power was cut at %s", where)
		}
	}()
	w.run()
	p.mu.Lock()
	p.onSync = nil
	p.mu.Unlock()
	p.cut(victims...)
	p.checkRecovery()
	return w.struck.Load()
}

// workload makes a group sync for many reasons. Its steps do nothing once the power cut has struck.
type workload struct {
	*powerGroup
	struck atomic.Bool
}

// run founds the group, writes and takes snapshots. It replaces the leader, which then recovers and catches up.
func (w *workload) run() {
	w.startAll()
	l := w.commit()
	w.snapshotAll()
	if w.commit(); w.struck.Load() {
		return
	}
	l.send(100) // the next leader may lack this entry
	w.cut(l)
	for range 2 { // an engine may keep the log since its last snapshot but one
		w.commit()
		w.snapshotAll()
	}
	w.startAll()
	w.commit()
}

func (w *workload) startAll() {
	for _, n := range w.nodes {
		if n.e != nil || w.struck.Load() {
			continue
		}
		n.heal()
		if err := n.tryStart(); err != nil && !w.struck.Load() {
			w.t.Fatalf("%s: start: %v", n.id, err)
		}
	}
}

// commit writes until all running members have the entries, and returns the leader.
func (w *workload) commit() (l *member) {
	var o engine.Outcome
	await := func(what string, f func() bool) { w.until(what, func() bool { return w.struck.Load() || f() }) }
	await("a write", func() bool {
		if l = w.claimant(w.live(), 0); l == nil {
			return false
		}
		ref, told := l.send(100, 3000, 100)[2], false
		await("an outcome", func() bool { o, told = w.record.outcome(ref); return told })
		return o.Err == nil
	})
	for _, n := range w.live() {
		await(string(n.id)+" catches up", func() bool { return n.host.at() >= o.Position })
	}
	return l
}

func (w *workload) snapshotAll() {
	for _, n := range w.live() {
		if w.struck.Load() {
			return
		}
		ctx, cancel := context.WithTimeout(context.Background(), within)
		at := n.host.at()
		err := n.e.Snapshot(ctx, at, state{at, 5000})
		cancel()
		if err == nil {
			w.snapshots[n] = at
		} else if !w.struck.Load() {
			w.t.Fatalf("%s: snapshot at %d: %v", n.id, at, err)
		}
	}
}
