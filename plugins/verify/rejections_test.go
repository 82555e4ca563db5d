package verify_test

import (
	"context"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/plugins/verify"
)

func init() { roles["shuffles"] = new(shuffles) }

// shuffles has no state, and rejects the command "no". Every 50th of its snapshots is another, as with a map in random order.
type shuffles struct {
	fsm.Base
	snapshots int
}

func (*shuffles) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{Commands: fsm.Draw(func(r *rand.Rand) []byte { return []byte([]string{"yes", "no", "no", "no"}[r.IntN(4)]) })}, nil
}

func (*shuffles) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i, e := range b.Entries {
		if string(e.Data) != "yes" {
			results[i].Err = "no"
		}
	}
	return nil
}

func (m *shuffles) Snapshot(context.Context) (fsm.Snapshot, error) {
	m.snapshots++
	return fsm.SnapshotJSON(m.snapshots%50 == 0)
}

func (*shuffles) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
}

func TestRejectionThatChangesTheStateFailsUnlessDeclared(t *testing.T) {
	for role, want := range map[string]struct {
		verdict verify.Verdict
		detail  string
	}{
		"hotel-counts":   {verify.Unfit, "If that is meant, set RejectionsChangeState"},
		"hotel-means-it": {verify.Passed, "declares that rejections change its state"},
		"shuffles":       {verify.Passed, "equal states write different snapshots"},
	} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			r := run(t, []string{roleKey + "=" + role}, verify.Options{Commands: 100, Seed: 1, Only: []string{"rejections"}})
			if r.Verdict != want.verdict || !strings.Contains(r.Checks[0].Detail, want.detail) {
				t.Errorf("%s: %s", r.Verdict, r.Checks[0].Detail)
			}
		})
	}
}
