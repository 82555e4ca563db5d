package fsmtest

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

var errNoSnapshots = notApplicable("the machine does not support snapshots")

// parts returns the entries to apply before a snapshot, after its capture, and while it
// is being written.
func (r *rig) parts() (before, after, during []fsm.Entry) {
	all := r.load()
	third := len(all) / 3
	return all[:third], all[third : 2*third], all[2*third:]
}

func checkSnapshotBesideApply(r *rig) error {
	before, after, during := r.parts()
	still, s, err := r.startPair(before)
	if err != nil {
		return err
	}
	want, err := still.observe()
	if err != nil {
		return err
	}
	if want.snapshot == nil {
		return errNoSnapshots
	}
	snapshot, err := s.capture()
	if err != nil {
		return err
	}
	later, err := s.applyAll(r.split(after, usualBatch))
	if err != nil {
		return err
	}
	written, more, err := s.writeDuring(snapshot, during)
	if err != nil {
		return err
	}
	if r.comparesSnapshot(want) && !bytes.Equal(written, want.snapshot) {
		return fmt.Errorf("the snapshot has %d bytes if commands are applied meanwhile, %d otherwise; they differ from byte %d on",
			len(written), len(want.snapshot), firstDifference(written, want.snapshot))
	}
	return r.restoredIs(want, still, written, s, append(after[:len(after):len(after)], during...), append(later, more...))
}

// restoredIs restores a snapshot into a new machine, whose state must then equal "want".
// Since the capture of the snapshot, machine s has executed the given entries, with the
// given answers. The new machine executes these entries too. It must give the same answers,
// and its state must then equal that of s.
func (r *rig) restoredIs(want state, writer *subject, snapshot []byte, s *subject, entries []fsm.Entry, answers []answer) error {
	copy, err := r.start()
	if err != nil {
		return err
	}
	if err := copy.restore(snapshot, writer, writer.index, writer.time); err != nil {
		return err
	}
	got, err := copy.observe()
	if err != nil {
		return err
	}
	if err := r.sameState(want, got); err != nil {
		return fmt.Errorf("the restored state is not the captured state: %w", err)
	}
	again, err := copy.applyAll(r.split(entries, usualBatch))
	if err != nil {
		return err
	}
	if err := sameAnswers(entries, answers, again, nil); err != nil {
		return fmt.Errorf("after restoring the snapshot: %w", err)
	}
	if err := r.compareStates(s, copy); err != nil {
		return fmt.Errorf("after restoring the snapshot and applying the later commands: %w", err)
	}
	return nil
}

// writeDuring blocks WriteTo at its first Write, applies entries, and then lets WriteTo
// finish.
func (s *subject) writeDuring(snapshot fsm.Snapshot, entries []fsm.Entry) ([]byte, []answer, error) {
	gate := newGate()
	defer gate.open()
	written := make(chan error, 1)
	go func() { written <- s.write(snapshot, gate) }()
	timeout := time.After(s.rig.o.Timeout)
	var err error
	select {
	case <-gate.reached:
	case err = <-written: // the snapshot is empty, or WriteTo failed
		written <- err
	case <-timeout:
		return nil, nil, errors.New("WriteTo neither writes nor returns")
	}

	type applied struct {
		answers []answer
		err     error
	}
	done := make(chan applied, 1)
	go func() {
		answers, err := s.applyAll(s.rig.split(entries, usualBatch))
		done <- applied{answers, err}
	}()
	var a applied
	select {
	case a = <-done:
	case <-timeout:
		return nil, nil, errors.New("deadlock: WriteTo waits for its writer, and Apply waits for WriteTo")
	}
	gate.open()
	select {
	case err = <-written:
	case <-timeout:
		return nil, nil, errors.New("WriteTo does not return")
	}
	return gate.bytes, a.answers, errors.Join(a.err, err)
}

// A gate is a writer whose first Write blocks until the method "open" is called. The field
// "bytes" has everything written. It may be read only after the writing goroutine has ended.
type gate struct {
	bytes   []byte
	reached chan struct{}
	opened  chan struct{}
	arrive  sync.Once
	unlock  sync.Once
}

func newGate() *gate {
	return &gate{bytes: []byte{}, reached: make(chan struct{}), opened: make(chan struct{})}
}

func (g *gate) open() { g.unlock.Do(func() { close(g.opened) }) }

func (g *gate) Write(p []byte) (int, error) {
	g.arrive.Do(func() { close(g.reached) })
	<-g.opened
	g.bytes = append(g.bytes, p...)
	return len(p), nil
}

func checkSnapshotChangesNothing(r *rig) error {
	quiet, s, err := r.startPair(nil)
	if err != nil {
		return err
	}
	for i, b := range r.split(r.load(), usualBatch) {
		if err := sameApply(b, quiet, s); err != nil {
			return fmt.Errorf("one machine takes snapshots, the other none: %w", err)
		}
		snapshot, err := s.capture()
		if err != nil {
			return err
		}
		if snapshot == nil {
			return errNoSnapshots
		}
		if i%2 == 0 {
			err = s.release(snapshot)
		} else {
			err = s.write(snapshot, io.Discard)
		}
		if err != nil {
			return err
		}
	}
	return r.compareStates(quiet, s)
}

var errInjected = errors.New("injected failure")

// A fullDisk is a writer that fails once its capacity, in bytes, is used up.
type fullDisk struct{ capacity int }

func (f *fullDisk) Write(p []byte) (int, error) {
	n := min(f.capacity, len(p))
	f.capacity -= n
	if n < len(p) {
		return n, errInjected
	}
	return n, nil
}

func checkSnapshotWriteFails(r *rig) error {
	before, after, _ := r.parts()
	quiet, s, err := r.startPair(before)
	if err != nil {
		return err
	}
	whole, err := s.snapshot()
	if err != nil {
		return err
	}
	if len(whole) == 0 {
		return notApplicable("the machine does not support snapshots, or writes empty ones")
	}
	for _, capacity := range []int{0, len(whole) / 2, len(whole) - 1} {
		snapshot, err := s.capture()
		if err != nil {
			return err
		}
		_, failed := s.writeTo(snapshot, &fullDisk{capacity: capacity})
		if err := s.release(snapshot); err != nil {
			return err
		}
		if failed == nil {
			return fmt.Errorf("WriteTo returns no error, but its writer failed after %d of %d bytes", capacity, len(whole))
		}
	}
	if err := sameApply(after, quiet, s); err != nil {
		return fmt.Errorf("after failed WriteTo calls: %w", err)
	}
	return r.compareStates(quiet, s)
}

func checkRestoreReplaces(r *rig) error {
	three, err := r.startMany(3)
	if err != nil {
		return err
	}
	source, full, empty := three[0], three[1], three[2]
	nothing, err := empty.snapshot()
	if err != nil {
		return err
	}
	if nothing == nil {
		return errNoSnapshots
	}
	before, after, another := r.parts()
	if _, err := source.applyAll(r.split(before, usualBatch)); err != nil {
		return err
	}
	something, err := source.snapshot()
	if err != nil {
		return err
	}
	if _, err := full.applyAll(r.split(another, usualBatch)); err != nil {
		return err
	}
	for _, old := range []string{"another state", "an empty state"} {
		if err := full.restore(something, source, source.index, source.time); err != nil {
			return fmt.Errorf("over %s: %w", old, err)
		}
		if err := r.compareStates(source, full); err != nil {
			return fmt.Errorf("restored over %s: %w", old, err)
		}
		if old == "an empty state" {
			break
		}
		if err := full.restore(nothing, empty, 0, firstTime); err != nil {
			return fmt.Errorf("an empty snapshot over a state: %w", err)
		}
		if err := r.compareStates(empty, full); err != nil {
			return fmt.Errorf("restored an empty snapshot over a state: %w", err)
		}
	}
	for _, b := range r.split(after, usualBatch) {
		if err := sameApply(b, source, full); err != nil {
			return fmt.Errorf("after a restore over another state: %w", err)
		}
	}
	return r.compareStates(source, full)
}

func checkRestoreReadFails(r *rig) error {
	source, err := r.start()
	if err != nil {
		return err
	}
	before, _, _ := r.parts()
	if _, err := source.applyAll(r.split(before, usualBatch)); err != nil {
		return err
	}
	whole, err := source.snapshot()
	if err != nil {
		return err
	}
	if whole == nil {
		return errNoSnapshots
	}
	info := fsm.SnapshotInfo{
		Index: source.index, Time: source.time, Name: source.opened.Name, Version: source.opened.Version,
		Size: -1, Host: hostBytes(source.index),
	}
	for _, n := range []int{len(whole) / 2, len(whole)} {
		s, err := r.start()
		if err != nil {
			return err
		}
		if err := s.restoreFrom(&reader{b: whole[:n], most: 1000, err: errInjected}, info); err == nil {
			return fmt.Errorf("restore returns no error, but its reader failed after %d of %d bytes", n, len(whole))
		}
	}
	return nil
}
