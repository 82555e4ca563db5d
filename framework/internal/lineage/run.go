package lineage

import (
	"context"
	"maps"
	"reflect"
	"sync"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
)

// idleTicks is how often a node makes a mark while its replicas do not change. Without such marks, a quiet cluster would
// look like an image of its own clone, and one stray node of that would close all its replicas.
const idleTicks = 10

// Run makes the marks, tells them to the witnesses, and keeps the disk up to date. When ctx ends it writes once more.
func (k *Keeper) Run(ctx context.Context) {
	tick := time.NewTicker(k.cfg.Tick)
	defer tick.Stop()
	var calls sync.WaitGroup
	defer calls.Wait()
	var marked uint64 // the progress that the last mark covers
	markedAt, hasEnded := time.Now(), false
	for ctx.Err() == nil {
		select {
		case <-tick.C:
		case <-k.wake:
		case <-ctx.Done():
		}
		k.forgetGone()
		progress := k.cfg.Progress()
		due := progress != marked || time.Since(markedAt) >= idleTicks*k.cfg.Tick
		marks := due && ctx.Err() == nil && k.mayMark()
		err := k.save(func(r Record) Record {
			if marks {
				r.Past = r.Past.next(k.start)
			}
			return r
		})
		if err == nil && marks {
			marked, markedAt = progress, time.Now()
		}
		k.noteSaved(err)
		if err := k.current().CheckStart(); err != nil && !hasEnded {
			hasEnded = true
			k.cfg.End(err)
		}
		for _, node := range k.toTell() {
			calls.Go(func() { k.tell(ctx, node) })
		}
	}
}

func (k *Keeper) noteSaved(err error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err != nil && k.unsaved == nil {
		k.unsavedSince = time.Now()
		k.cfg.Log.Warn("this node's past could not be stored, so a copy that is made now may go unnoticed", "err", err)
	}
	k.unsaved = err
}

func (k *Keeper) current() Record {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.record
}

// mayMark is false until another node has the newest mark. So a copy that reaches nobody cannot count past the
// original, however long it runs and however often it starts. A node without others never writes.
func (k *Keeper) mayMark() bool {
	active := k.cfg.Active() && !k.cfg.Volatile
	k.mu.Lock()
	defer k.mu.Unlock()
	newest := k.record.Past.Newest().Count
	for _, count := range k.told {
		if count == newest {
			return active && !k.record.isRefused()
		}
	}
	return false
}

func (k *Keeper) forgetGone() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.contacts.sweep()
	maps.DeleteFunc(k.told, func(node engine.NodeID, _ uint64) bool { return k.cfg.Gone(node) })
	for node := range k.record.Others {
		if k.cfg.Gone(node) {
			k.record.Others = maps.Clone(k.record.Others)
			delete(k.record.Others, node)
		}
	}
}

// toTell returns the witnesses that may lack the newest mark, and notes that a call to each is under way.
func (k *Keeper) toTell() (nodes []engine.NodeID) {
	if !k.cfg.Active() {
		return nil
	}
	witnesses := k.cfg.Witnesses()
	k.mu.Lock()
	defer k.mu.Unlock()
	k.contacts.witnesses = witnesses
	for _, node := range witnesses {
		count, met := k.told[node]
		if !k.record.isRefused() && !k.calling[node] && (!met || count < k.record.Past.Newest().Count) {
			k.calling[node] = true
			nodes = append(nodes, node)
		}
	}
	return nodes
}

func (k *Keeper) tell(ctx context.Context, node engine.NodeID) {
	if answer, err := k.cfg.Tell(ctx, node, k.Show(node)); err == nil { // otherwise the next tick tries again
		_ = k.Check(node, answer) // it acts on what it finds, and no connection depends on this call
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.calling, node)
}

// Settle follows what an operator has done to the replicas of a refused node.
func (k *Keeper) Settle(p Places) error {
	return k.save(func(r Record) Record { return r.settled(p, k.cfg.Now()) })
}

// save writes a changed record, and only then uses it.
func (k *Keeper) save(change func(Record) Record) error {
	k.saving.Lock()
	defer k.saving.Unlock()
	before := k.current()
	r := change(before)
	if !reflect.DeepEqual(r, k.saved) {
		if err := k.cfg.Save(r); err != nil {
			return err
		}
		k.saved = r
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.record.Past = r.Past
	if r.Past.Floor >= k.witnessed.Count && r.Past.Floor > 0 { // it has leapt, which no twin must make undone
		k.witnessed = r.Past.Newest()
	}
	if k.record.Refusal == before.Refusal { // one that has come meanwhile stays
		k.record.Refusal = r.Refusal
	}
	return nil
}
