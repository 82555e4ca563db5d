package fsmtest

import (
	"context"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
)

// salted has one state, and never writes the same snapshot twice.
type salted struct {
	fsm.Base
	promises, hasFingerprints bool
}

func (m salted) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Name: "salted", Capabilities: fsm.Capabilities{CanonicalSnapshots: m.promises, Fingerprints: m.hasFingerprints}}, nil
}

func (salted) Apply(context.Context, fsm.Batch, []fsm.Result) error { return nil }

func (salted) Snapshot(context.Context) (fsm.Snapshot, error) { return fsm.SnapshotJSON(rand.Uint64()) }

func TestNoOptionExcusesThePromiseOfCanonicalSnapshots(t *testing.T) {
	for _, promises := range []bool{false, true} {
		factory := InProcess(func() fsm.Machine { return salted{promises: promises} })
		err := Check{run: checkDeterministic}.Run(t.Context(), factory, Options{SnapshotsDiffer: true})
		if (err != nil) != promises || promises && !strings.Contains(err.Error(), "CanonicalSnapshots") {
			t.Errorf("with the promise %v: %v", promises, err)
		}
	}
}

func TestFingerprintsAreCompared(t *testing.T) {
	factory := InProcess(func() fsm.Machine { return salted{hasFingerprints: true} })
	err := Check{run: checkDeterministic}.Run(t.Context(), factory, Options{SnapshotsDiffer: true})
	if err == nil || !strings.Contains(err.Error(), "the fingerprints differ") {
		t.Error(err)
	}
}
