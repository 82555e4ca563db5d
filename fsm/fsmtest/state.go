package fsmtest

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// A state is everything that can be observed of a machine from outside. A field is nil
// if the machine does not support it.
type state struct {
	digest      []byte
	snapshot    []byte
	fingerprint []byte
	queries     [][]byte
	answers     []answer
	// isCanonical: the machine has Capabilities.CanonicalSnapshots.
	isCanonical bool
}

// observe reads the state of s.
func (s *subject) observe() (state, error) {
	st := state{isCanonical: s.opened.Capabilities.CanonicalSnapshots}
	var err error
	if s.opened.Capabilities.Digest {
		if st.digest, err = s.digest(); err != nil {
			return st, err
		}
	}
	if st.snapshot, err = s.snapshot(); err != nil {
		return st, err
	}
	if s.opened.Capabilities.Fingerprints {
		if st.fingerprint, err = s.fingerprint(); err != nil {
			return st, err
		}
	}
	for _, q := range s.rig.queries() {
		a, supported, err := s.ask(q, s.index, s.time)
		if err != nil {
			return st, err
		}
		if !supported {
			continue
		}
		a.value = bytes.Clone(a.value)
		st.queries = append(st.queries, q)
		st.answers = append(st.answers, a)
	}
	return st, nil
}

func (s *subject) digest() (digest []byte, err error) {
	err = s.call("Digest", func(ctx context.Context) error {
		d, err := s.m.Digest(ctx)
		if err == nil && len(d) == 0 {
			err = errors.New("the digest is empty")
		}
		digest = bytes.Clone(d)
		return err
	})
	return digest, err
}

func (s *subject) fingerprint() ([]byte, error) {
	var snapshot fsm.Snapshot
	err := s.call("Snapshot for a fingerprint", func(ctx context.Context) (err error) {
		snapshot, err = s.m.Snapshot(fsm.WithFingerprint(ctx))
		return err
	})
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	err = s.write(snapshot, &b)
	return b.Bytes(), err
}

// comparesSnapshot reports whether an equal state must have the same snapshot.
func (r *rig) comparesSnapshot(s state) bool { return s.isCanonical || !r.o.SnapshotsDiffer }

// sameState returns an error if two states differ.
func (r *rig) sameState(a, b state) error {
	if len(a.answers) != len(b.answers) {
		return fmt.Errorf("one machine supports %d queries, the other %d", len(a.answers), len(b.answers))
	}
	for i := range a.answers {
		if err := same(a.answers[i], b.answers[i], false); err != nil {
			return fmt.Errorf("query %s: %w", script.Shown(a.queries[i]), err)
		}
	}
	if (a.snapshot == nil) != (b.snapshot == nil) {
		return errors.New("one machine supports snapshots, the other does not")
	}
	if r.comparesSnapshot(a) && !bytes.Equal(a.snapshot, b.snapshot) {
		err := fmt.Errorf("the snapshots differ, of %d and %d bytes, from byte %d on",
			len(a.snapshot), len(b.snapshot), firstDifference(a.snapshot, b.snapshot))
		if r.o.SnapshotsDiffer {
			return fmt.Errorf("%w, although the state machine promises CanonicalSnapshots: write equal states as equal bytes, "+
				"or clear that capability", err)
		}
		return err
	}
	if !bytes.Equal(a.fingerprint, b.fingerprint) {
		return fmt.Errorf("the fingerprints differ: %.32x and %.32x", a.fingerprint, b.fingerprint)
	}
	if !bytes.Equal(a.digest, b.digest) {
		return fmt.Errorf("the digests differ: %x and %x", a.digest, b.digest)
	}
	return nil
}

func (r *rig) compareStates(a, b *subject) error {
	difference, err := r.stateDifference(a, b)
	return cmp.Or(err, difference)
}

// stateDifference tells a difference between two machines from a failure of one.
func (r *rig) stateDifference(a, b *subject) (difference, err error) {
	stateA, err := a.observe()
	if err != nil {
		return nil, err
	}
	stateB, err := b.observe()
	if err != nil {
		return nil, err
	}
	return r.sameState(stateA, stateB), nil
}

func firstDifference(a, b []byte) int {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return i
		}
	}
	return min(len(a), len(b))
}
