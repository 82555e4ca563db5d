package fsmtest

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/crowd"
	"github.com/diarchy/diarchy/internal/script"
)

// checkOutputs lets a ledger read the results of commands, notices and ticks.
func checkOutputs(r *rig) error {
	s, err := r.start()
	if err != nil {
		return err
	}
	s.ledger = script.NewLedger(s.opened.Capabilities)
	if _, err := s.applyAll(r.split(r.load(), 1)); err != nil {
		return err
	}
	if s.opened.Capabilities.Ticks {
		if _, err := s.tick(s.time + 1000*second); err != nil {
			return err
		}
	}
	if has := s.opened.Capabilities; !has.Events && !has.Callers {
		return notApplicable("the machine has no events and no callers")
	}
	return nil
}

// checkWaitingCalls takes snapshots just after commands have begun to wait. The other checks take theirs at
// fixed places, where perhaps no call waits.
func checkWaitingCalls(r *rig) error {
	s, err := r.start()
	if err != nil {
		return err
	}
	if !s.opened.Capabilities.Callers {
		return notApplicable("the machine has no callers")
	}
	if empty, err := s.snapshot(); err != nil || empty == nil {
		return cmp.Or(err, errNoSnapshots)
	}
	const restoresMax = 6
	entries := r.load()
	stretch := max(len(entries)/restoresMax, usualBatch)
	waited := false
	for len(entries) > 0 {
		answers, err := s.apply(entries[:1])
		if err != nil {
			return err
		}
		if entries = entries[1:]; answers[0].err != fsm.Later {
			continue
		}
		call, n := s.index, min(stretch, len(entries))
		if err := r.continueRestored(s, entries[:n]); err != nil {
			return fmt.Errorf("restored from a snapshot that was taken when command %d began to wait: %w", call, err)
		}
		entries, waited = entries[n:], true
	}
	if !waited {
		return notApplicable("none of the commands is answered later")
	}
	return nil
}

// checkLateGiveUps lets a give-up cross each answer, also those that come at once: with some examples no
// command ever waits, and a client may name any call. A twin gets a give-up for a call that was never made, so that
// both have the same ticks and the same number of notices.
func checkLateGiveUps(r *rig) error {
	two, err := r.startMany(2)
	if err != nil {
		return err
	}
	s, twin := two[0], two[1]
	if !s.opened.Capabilities.Callers {
		return notApplicable("the machine has no callers")
	}
	waiting, crossed := map[uint64]fsm.Call{}, 0
	for _, e := range r.load() {
		e.Time = max(e.Time, s.time)
		one := []fsm.Entry{e}
		got, err := s.apply(one)
		if err != nil {
			return err
		}
		want, err := twin.apply(one)
		if err == nil {
			err = sameAnswers(one, got, want, nil)
		}
		if err != nil {
			return fmt.Errorf("after %d give-ups of calls that were answered, which only one of two machines got: %w", crossed, err)
		}
		var answered []fsm.Call
		if call := (fsm.Call{Index: e.Index, Caller: got[0].caller.ID}); got[0].err == fsm.Later {
			waiting[e.Index] = call
		} else if call.Caller != 0 {
			answered = append(answered, call)
		}
		for _, o := range slices.Concat(got[0].noticed, got[0].out) {
			if call, ok := waiting[o.Call]; ok {
				answered = append(answered, call)
				delete(waiting, o.Call)
			}
		}
		for _, call := range answered {
			crossed++
			if err := r.giveUpLate(call, s, twin, crossed); err != nil {
				return fmt.Errorf("command %d was answered, so its client gets the answer, but the machine reacts to a give-up that crosses it; "+
					"take back what an answer has given only when its caller ends: %w", call.Index, err)
			}
		}
	}
	return r.compareStates(s, twin)
}

// giveUpLate plays the n-th late give-up. A state is costly to compare, so that is done only for the first few.
func (r *rig) giveUpLate(call fsm.Call, s, twin *subject, n int) error {
	const neverMade, statesMax = 1 << 52, 8
	giveUp := func(s *subject, index uint64) (answer, error) {
		results, err := s.applyBatch(fsm.Batch{Time: s.time + 1, Notices: []fsm.Notice{{Kind: fsm.CallGivenUp, Caller: call.Caller, Call: index}}})
		if err != nil {
			return answer{}, err
		}
		return copied(results)[0], nil
	}
	got, err := giveUp(s, call.Index)
	if err != nil {
		return err
	}
	want, err := giveUp(twin, neverMade)
	if err != nil {
		return err
	}
	if err := sameTick(got, want); err != nil || n > statesMax {
		return err
	}
	return r.compareStates(s, twin)
}

// continueRestored restores a new machine from s. Both then execute the entries, and must not differ.
func (r *rig) continueRestored(s *subject, entries []fsm.Entry) error {
	snapshot, err := s.snapshot()
	if err != nil {
		return err
	}
	restored, err := r.start()
	if err != nil {
		return err
	}
	if err := restored.restore(snapshot, s, s.index, s.time); err != nil {
		return err
	}
	for _, b := range r.split(entries, usualBatch) {
		if err := sameApply(b, s, restored); err != nil {
			return err
		}
	}
	if err := r.compareStates(s, restored); err != nil {
		return err
	}
	return restored.close()
}

// callersWithoutNotices is for checks in which only commands may change the state. It gives the entries
// the callers that s needs. From now on, all machines get their entries as they are.
func (r *rig) callersWithoutNotices(s *subject, entries []fsm.Entry) {
	for i := range entries {
		entries[i].Caller = s.crowd.Caller(entries[i].Index)
	}
	r.noCrowd = true
	for _, s := range r.subjects {
		s.crowd = crowd.Crowd{}
	}
}
