package verify_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/testkit/planted"
	"github.com/diarchy/diarchy/internal/testkit/planted/served"
	"github.com/diarchy/diarchy/plugins/verify"
)

func init() {
	for _, where := range []string{"state", "digest", "fingerprint", "snapshot", "query", "crash"} {
		roles["pid-in-"+where] = showsPID{where: where}
	}
}

// showsPID accepts every command, and shows its process id in one place. Only that in the state comes with a promise of
// canonical snapshots.
type showsPID struct {
	fsm.Base
	where string
}

func (m showsPID) Open(context.Context) (fsm.Opened, error) {
	return fsm.Opened{
		Capabilities: fsm.Capabilities{CanonicalSnapshots: m.where == "state", Digest: m.where == "digest", Fingerprints: m.where == "fingerprint"},
		Commands:     fsm.Draw(func(*rand.Rand) []byte { return []byte("go") }),
	}, nil
}

func (m showsPID) Apply(context.Context, fsm.Batch, []fsm.Result) error {
	if m.where == "crash" {
		return fmt.Errorf("process %d lacks a library", os.Getpid())
	}
	return nil
}

func (showsPID) Query(context.Context, fsm.Query) ([]byte, error) {
	return fmt.Append(nil, os.Getpid()), nil
}
func (showsPID) Digest(context.Context) ([]byte, error) { return fmt.Append(nil, os.Getpid()), nil }

func (m showsPID) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	if m.where == "state" || m.where == "snapshot" || fsm.WantsFingerprint(ctx) {
		return fsm.SnapshotJSON(os.Getpid())
	}
	return fsm.SnapshotJSON(0)
}

func TestShortRefusesOnlyWhatItHasSeen(t *testing.T) {
	role := func(name string) []string { return []string{roleKey + "=" + name} }
	for name, want := range map[string]struct {
		env   []string
		unfit bool
		says  string
	}{
		"sound":                {served.Env(planted.Sound), false, "<nil>"},
		"kv":                   {role("kv"), false, "<nil>"},
		"timers and callers":   {role("hotel-none"), false, "<nil>"},
		"random results":       {served.Env("random"), true, "not deterministic: command"},
		"the clock":            {served.Env("clock"), true, "not deterministic: command"},
		"events in any order":  {served.Env("barrier-events"), true, "not deterministic"},
		"another state":        {role("pid-in-state"), true, "in different states"},
		"another digest":       {role("pid-in-digest"), true, "in different states"},
		"another fingerprint":  {role("pid-in-fingerprint"), true, "in different states"},
		"no promise of bytes":  {role("pid-in-snapshot"), false, "<nil>"},
		"only a query differs": {role("pid-in-query"), false, "<nil>"},
		"a rejection changes":  {role("hotel-counts"), true, `is rejected with "taken"`},
		"and that is declared": {role("hotel-means-it"), false, "<nil>"},
		"snapshots vary":       {role("shuffles"), false, "<nil>"},
		"a crash":              {role("pid-in-crash"), false, "lacks a library"},
		"no examples":          {role("refuses"), false, "has no example commands"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := withPlugin(t, want.env, verify.Options{})
			err := verify.Short(t.Context(), o.Plugin, o.RunDir)
			if errors.Is(err, verify.ErrUnfit) != want.unfit || !strings.Contains(fmt.Sprint(err), want.says) {
				t.Error(err)
			}
		})
	}
}
