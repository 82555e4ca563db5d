package fsmtest

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/crowd"
	"github.com/diarchy/diarchy/internal/machine/script"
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

// A giveUp chooses what is given up after a call was answered.
type giveUp func(answered fsm.Call) fsm.Call

// checkLateGiveUps compares a machine that gets late give-ups with a twin whose give-ups cannot concern it, so
// that both have the same ticks and the same number of notices. The twin's are a stranger's, for a call that was
// never made. A machine that tells two such give-ups apart records their numbers, so a difference proves
// nothing. Then the twin's come from the same caller, which still shows a reaction to the call.
func checkLateGiveUps(r *rig) error {
	const unknown = 1 << 52 // the number of no command
	late := func(c fsm.Call) fsm.Call { return c }
	ofStranger := func(n uint64) giveUp {
		return func(fsm.Call) fsm.Call { return fsm.Call{Index: n, Caller: n} }
	}
	ofCaller := func(n uint64) giveUp {
		return func(c fsm.Call) fsm.Call { return fsm.Call{Index: n, Caller: c.Caller} }
	}
	for _, idle := range []func(uint64) giveUp{ofStranger, ofCaller} {
		reaction, err := r.crossAnswers(late, idle(unknown))
		if err != nil || reaction == nil {
			return err
		}
		recorded, err := r.crossAnswers(idle(unknown), idle(unknown+1))
		if err != nil {
			return err
		}
		if recorded == nil {
			return fmt.Errorf("the machine reacts to a give-up that crosses an answer, although the client gets that answer; "+
				"take back what an answer has given only when its caller ends: %w", reaction)
		}
	}
	return notApplicable("the machine records even give-ups of calls that were never made, which hides any other reaction")
}

// crossAnswers gives two new machines a give-up after each answer, and returns their first difference. Answers
// that come at once count too: with some examples no command ever waits, and a client may name any call.
func (r *rig) crossAnswers(one, other giveUp) (difference, err error) {
	const statesMax = 8 // a state is costly to compare, so that is done only for the first few give-ups, and at the end
	two, err := r.startMany(2)
	if err != nil {
		return nil, err
	}
	s, twin := two[0], two[1]
	defer func() { err = cmp.Or(err, s.close(), twin.close()) }()
	if !s.opened.Capabilities.Callers {
		return nil, notApplicable("the machine has no callers")
	}
	waiting, crossed := waitingCalls{}, 0
	for _, e := range r.load() {
		e.Time = max(e.Time, s.time)
		entries := []fsm.Entry{e}
		got, err := s.apply(entries)
		if err != nil {
			return nil, err
		}
		want, err := twin.apply(entries)
		if err != nil {
			return nil, err
		}
		if difference = sameAnswers(entries, got, want, nil); difference != nil {
			return fmt.Errorf("after %d such give-ups: %w", crossed, difference), nil
		}
		for _, call := range waiting.answered(e.Index, got[0]) {
			got, err := s.giveUp(one(call))
			if err != nil {
				return nil, err
			}
			want, err := twin.giveUp(other(call))
			if err != nil {
				return nil, err
			}
			crossed++
			if difference = sameTick(got, want); difference == nil && crossed <= statesMax {
				if difference, err = r.stateDifference(s, twin); err != nil {
					return nil, err
				}
			}
			if difference != nil {
				return fmt.Errorf("at the give-up of command %d: %w", call.Index, difference), nil
			}
		}
	}
	return r.stateDifference(s, twin)
}

// waitingCalls has the calls that wait, by their index.
type waitingCalls map[uint64]fsm.Call

// answered takes note of a command's result, and returns the calls that it and the notices before it have answered.
func (w waitingCalls) answered(index uint64, a answer) (calls []fsm.Call) {
	if call := (fsm.Call{Index: index, Caller: a.caller.ID}); a.err == fsm.Later {
		w[index] = call
	} else if call.Caller != 0 {
		calls = append(calls, call)
	}
	for _, o := range slices.Concat(a.noticed, a.out) {
		if call, ok := w[o.Call]; ok {
			calls = append(calls, call)
			delete(w, o.Call)
		}
	}
	return calls
}

// giveUp sends the notice for a call in a tick of its own.
func (s *subject) giveUp(c fsm.Call) (answer, error) {
	results, err := s.applyBatch(fsm.Batch{Time: s.time + 1, Notices: []fsm.Notice{{Kind: fsm.CallGivenUp, Caller: c.Caller, Call: c.Index}}})
	if err != nil {
		return answer{}, err
	}
	return copied(results)[0], nil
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
