package ledger

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"io"
	"strings"

	"github.com/diarchy/diarchy/clustersim/internal/feed"
	"github.com/diarchy/diarchy/examples/queue/jobs"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/kv"
)

// LockPrefix begins the keys of locks.
const LockPrefix = "lock/"

// sides are the machines that share a group with the main one: a second key-value machine for locks,
// a queue of jobs, and a feed of events. So they meet every fault and every task of the operator, but no quota counts them, and
// the clients' model of the main machine need not know of sessions.
type sides struct {
	machines [4]fsm.Machine // the main one, locks, jobs, feed
	due      [4]int64
}

func newSides(main *kv.Machine, events *feed.Machine) sides {
	return sides{machines: [...]fsm.Machine{main, kv.New(), jobs.New(), events}}
}

// sideOf returns the machine for a command or query.
func sideOf(data []byte) int {
	if bytes.HasPrefix(data, []byte(feed.Mark)) {
		return 3
	}
	if len(data) == 0 || data[0] >= '0' { // JSON, or the number of a job
		return 2
	}
	if uses, err := kv.Uses(data); err == nil && len(uses) > 0 && strings.HasPrefix(uses[0].Key, LockPrefix) {
		return 1
	}
	return 0
}

// LastOfMain returns the newest entry up to e that the main machine was given, or the root. A watch's
// position may go back to it: only a machine that has loaded a snapshot knows the numbers of later ones.
func (e *Entry) LastOfMain() *Entry {
	for e.Parent != nil && sideOf(e.Command) != 0 {
		e = e.Parent
	}
	return e
}

func (s *sides) apply(ctx context.Context, b fsm.Batch, results []fsm.Result) (err error) {
	if len(b.Entries) == 0 {
		results[0] = fsm.Result{}
		for i, m := range s.machines {
			var own [1]fsm.Result
			err = errors.Join(err, m.Apply(ctx, b, own[:]))
			s.due[i], results[0].Out = own[0].Due, append(results[0].Out, own[0].Out...)
		}
	}
	for from, to := 0, 0; from < len(b.Entries); from = to {
		side := sideOf(b.Entries[from].Data)
		var run []fsm.Entry
		for ; to < len(b.Entries) && sideOf(b.Entries[to].Data) == side; to++ {
			if run = append(run, b.Entries[to]); side != 0 {
				run[len(run)-1].Quota = 0
			}
		}
		err = errors.Join(err, s.machines[side].Apply(ctx, fsm.Batch{Entries: run, Time: run[len(run)-1].Time}, results[from:to]))
		s.due[side] = results[to-1].Due
	}
	last := &results[len(results)-1]
	for _, due := range s.due {
		if due != 0 && (last.Due == 0 || due < last.Due) {
			last.Due = due
		}
	}
	return err
}

// savedSides is what a snapshot has before the main machine's state.
type savedSides struct {
	States [3][]byte
	Due    [4]int64
	Rotten bool // it only changes the bytes
}

func (s *sides) save(ctx context.Context, rotten bool) ([]byte, error) {
	saved := savedSides{Due: s.due, Rotten: rotten}
	for i, m := range s.machines[1:] {
		snapshot, err := m.Snapshot(ctx)
		if err != nil {
			return nil, err
		}
		var b bytes.Buffer
		_, err = snapshot.WriteTo(&b)
		if snapshot.Release(); err != nil {
			return nil, err
		}
		saved.States[i] = b.Bytes()
	}
	var b bytes.Buffer
	err := gob.NewEncoder(&b).Encode(saved)
	return b.Bytes(), err
}

func (s *sides) restore(ctx context.Context, info fsm.SnapshotInfo, r io.Reader) error {
	var saved savedSides
	err := gob.NewDecoder(r).Decode(&saved)
	s.due = saved.Due
	for i, m := range s.machines[1:] {
		err = errors.Join(err, m.Restore(ctx, info, bytes.NewReader(saved.States[i])))
	}
	return err
}
