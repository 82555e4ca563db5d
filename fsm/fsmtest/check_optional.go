package fsmtest

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/diarchy/diarchy/fsm"
)

func checkDigest(r *rig) error {
	s, err := r.start()
	if err != nil {
		return err
	}
	if !s.opened.Capabilities.Digest {
		return notApplicable("the machine does not support digests")
	}
	was, err := s.observe()
	if err != nil {
		return err
	}
	for _, b := range r.split(r.load(), usualBatch) {
		again, err := s.digest()
		if err != nil {
			return err
		}
		if !bytes.Equal(again, was.digest) {
			return fmt.Errorf("two calls after command %d return %x and %x", s.index, was.digest, again)
		}
		if _, err := s.apply(b); err != nil {
			return err
		}
		is, err := s.observe()
		if err != nil {
			return err
		}
		if r.comparesSnapshot(is) && !bytes.Equal(is.snapshot, was.snapshot) && bytes.Equal(is.digest, was.digest) {
			return fmt.Errorf("between commands %d and %d the snapshot changes, but the digest does not", b[0].Index-1, s.index)
		}
		was = is
	}
	return nil
}

func checkTicks(r *rig) error {
	two, err := r.startMany(2)
	if err != nil {
		return err
	}
	if !two[0].opened.Capabilities.Ticks {
		return checkNothingDue(r, two[0])
	}
	commands := r.commands(streamCommands, r.o.Commands)
	for len(commands) > 0 {
		n := min(len(commands), 8)
		// Create the entries only now: the ticks of the previous round have advanced the
		// machine's time, and the time of an entry must not be before it.
		batch := r.entries(two[0], commands[:n])
		commands = commands[n:]
		answers, err := two[0].apply(batch)
		if err != nil {
			return err
		}
		again, err := two[1].apply(batch)
		if err != nil {
			return err
		}
		if err := sameAnswers(batch, answers, again, func(i int) bool { return i == n-1 }); err != nil {
			return err
		}
		due, err := tickBoth(two, answers[n-1].due)
		if err != nil {
			return err
		}
		if err := r.compareStates(two[0], two[1]); err != nil {
			return fmt.Errorf("after ticks up to command %d: %w", two[0].index, err)
		}
		// Stop while something is still due: tickRestored checks that a snapshot includes
		// the due time.
		if due != 0 && len(commands) < r.o.Commands/2 {
			break
		}
	}
	return tickRestored(r, two[0])
}

// checkNothingDue is for a machine without ticks, whose deadlines would never come.
func checkNothingDue(r *rig, s *subject) error {
	answers, err := s.applyAll(r.split(r.load(), 1))
	if err != nil {
		return err
	}
	for i, a := range answers {
		if a.due != 0 {
			return fmt.Errorf("command %d sets a deadline (Result.Due), but the machine gets no ticks: its Open must return Capabilities.Ticks", i+1)
		}
	}
	return notApplicable("the machine does not support ticks")
}

// tickBoth sends ticks to both machines until nothing is due within a second. It
// returns the next due time.
func tickBoth(two []*subject, due int64) (int64, error) {
	const most = 10000
	for range most {
		if due == 0 || due > two[0].time+second {
			return due, nil
		}
		now := max(due, two[0].time)
		a, err := two[0].tick(now)
		if err != nil {
			return 0, err
		}
		b, err := two[1].tick(now)
		if err != nil {
			return 0, err
		}
		if err := sameTick(a, b); err != nil {
			return 0, fmt.Errorf("a tick at %d: %w", now, err)
		}
		due = a.due
	}
	return 0, fmt.Errorf("after %d ticks, each at the due time, the machine is still due at %d; the time is %d", most, due, two[0].time)
}

// tickRestored checks that a snapshot includes the due time.
func tickRestored(r *rig, s *subject) error {
	snapshot, err := s.snapshot()
	if err != nil || snapshot == nil {
		return err
	}
	copy, err := r.start()
	if err != nil {
		return err
	}
	if err := copy.restore(snapshot, s, s.index, s.time); err != nil {
		return err
	}
	for _, ahead := range []int64{0, second, 1000 * second} {
		now := s.time + ahead
		want, err := s.tick(now)
		if err != nil {
			return err
		}
		got, err := copy.tick(now)
		if err != nil {
			return err
		}
		if err := sameTick(want, got); err != nil {
			return fmt.Errorf("a tick at %d to a machine and to one restored from its snapshot: %w", now, err)
		}
		if err := r.compareStates(s, copy); err != nil {
			return fmt.Errorf("after ticks to a restored machine: %w", err)
		}
	}
	return nil
}

func checkDurable(r *rig) error {
	reference, err := r.start()
	if err != nil {
		return err
	}
	switch has := reference.opened.Capabilities; {
	case has.Waiting && !(has.Durable && has.Callers):
		return errors.New("its Open returns Capabilities.Waiting, which needs Durable and Callers too")
	case !has.Durable:
		return notApplicable("the machine is not durable")
	}
	return r.reopen(reference, filepath.Join(r.disk, "durable"))
}

// reopen repeatedly closes and opens a machine in dir, and compares it with the machine
// "reference", which stays open.
func (r *rig) reopen(reference *subject, dir string) error {
	before, after, _ := r.parts()
	s, err := r.reopened(nil, dir, nil)
	if err != nil {
		return err
	}
	extra := 4 // times that it is opened again because calls wait
	for i, b := range r.split(before, usualBatch) {
		if err := sameApply(b, reference, s); err != nil {
			return err
		}
		if i%4 != 0 {
			if extra == 0 || s.waiting == nil || s.waiting.Len() == 0 {
				continue
			}
			extra--
		}
		if s, err = r.reopened(s, dir, hostBytes(s.index)); err != nil {
			return err
		}
		if err := r.compareStates(reference, s); err != nil {
			return fmt.Errorf("after closing and opening it at command %d: %w", s.index, err)
		}
	}
	return r.reopenRestored(reference, s, dir, after)
}

// reopenRestored restores a snapshot of the machine "reference" into s, closes s and opens it again.
// The two machines must then give the same results and have the same state.
func (r *rig) reopenRestored(reference, s *subject, dir string, after []fsm.Entry) error {
	snapshot, err := reference.snapshot()
	if err != nil {
		return err
	}
	if snapshot != nil {
		if err := s.restore(snapshot, reference, reference.index, reference.time); err != nil {
			return err
		}
		if s, err = r.reopened(s, dir, restoredHost(reference.index)); err != nil {
			return err
		}
	}
	for _, b := range r.split(after, usualBatch) {
		if err := sameApply(b, reference, s); err != nil {
			return err
		}
	}
	if len(after) > 0 {
		if s, err = r.reopened(s, dir, hostBytes(s.index)); err != nil {
			return err
		}
	}
	return r.compareStates(reference, s)
}

// reopened closes s and opens a new machine in the same directory. The new machine's Open
// must return the given bytes in the field fsm.Opened.Host.
func (r *rig) reopened(s *subject, dir string, host []byte) (*subject, error) {
	if s != nil {
		if err := s.close(); err != nil {
			return nil, err
		}
	}
	again, err := r.startIn(dir)
	if err != nil {
		return nil, err
	}
	if s != nil {
		again.index, again.time, again.crowd, again.waiting = s.index, s.time, s.crowd, s.waiting
	} else if again.opened.Capabilities.Waiting {
		again.waiting = new(fsm.Calls)
	}
	again.overwrites = true
	if !bytes.Equal(again.opened.Host, host) {
		return nil, fmt.Errorf("opened again, it returns the Host bytes %q; the newest are %q", again.opened.Host, host)
	}
	return again, again.checkWaiting()
}

// checkWaiting compares the calls that a machine has listed in Open with those that wait.
func (s *subject) checkWaiting() error {
	if s.waiting == nil {
		return nil
	}
	var want []uint64
	for c := range s.waiting.All() {
		want = append(want, c.Index)
	}
	if !slices.Equal(s.opened.Waiting, want) {
		return fmt.Errorf("opened again at command %d, it has %v in Opened.Waiting, but the calls that wait are %v", s.index, s.opened.Waiting, want)
	}
	return nil
}

func checkAbsent(r *rig) error {
	quiet, s, err := r.startPair(nil)
	if err != nil {
		return err
	}
	before, after, _ := r.parts()
	if err := sameApply(before, quiet, s); err != nil {
		return err
	}
	snapshot, err := s.snapshot()
	if err != nil {
		return err
	}
	if snapshot != nil {
		copy, err := r.start()
		if err != nil {
			return err
		}
		if err := copy.restore(snapshot, s, s.index, s.time); errors.Is(err, fsm.ErrUnsupported) {
			return errors.New("the machine writes snapshots but cannot restore them")
		} else if err != nil {
			return err
		}
	}
	if _, _, err := s.ask(nil, s.index, s.time); err != nil {
		return err
	}
	if err := sameApply(after, quiet, s); err != nil {
		return fmt.Errorf("after calling all methods: %w", err)
	}
	return r.compareStates(quiet, s)
}
