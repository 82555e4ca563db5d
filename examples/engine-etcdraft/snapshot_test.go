package etcdraft

import (
	"bytes"
	"context"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/storage"
)

// TestSnapshotDamaged changes bytes of a snapshot. Reading it must fail and stop the replica, and
// another replica must refuse it.
func TestSnapshotDamaged(t *testing.T) {
	dir := t.TempDir()
	var stopped error
	store, err := openSnapshots(storage.OS, dir, func(err error) { stopped = err })
	if err != nil {
		t.Fatal(err)
	}
	snap := &snapshot{Position: 7, Term: 2, Membership: engine.Membership{ID: 1, Members: []engine.Member{{ID: "a"}}}}
	if err := store.write(context.Background(), snap, bytes.NewBufferString("the state")); err != nil {
		t.Fatal(err)
	}
	if err := store.adopt(snap); err != nil {
		t.Fatal(err)
	}
	sound, err := os.ReadFile(snap.path)
	if err != nil {
		t.Fatal(err)
	}
	if _, r, err := store.open(); err != nil {
		t.Fatal(err)
	} else if got, err := io.ReadAll(r); err != nil || string(got) != "the state" {
		t.Errorf("%q, %v", got, err)
	}
	for at := range sound {
		bad := bytes.Clone(sound)
		bad[at] ^= 0x20
		if err := os.WriteFile(snap.path, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := openSnapshots(storage.OS, dir, nil); err == nil || !strings.Contains(err.Error(), "replace this replica") {
			t.Errorf("byte %d of %d changed, and the replica starts: %v", at, len(sound), err)
		}
		stopped = nil
		_, r, err := store.open()
		if err == nil {
			_, err = io.ReadAll(r)
		}
		if err == nil || stopped != err || !strings.Contains(err.Error(), "damaged") {
			t.Errorf("byte %d of %d changed: %v", at, len(sound), err)
		}
		if _, err := store.receive(bytes.NewReader(bad)); err == nil {
			t.Errorf("byte %d of %d changed on the way, but the snapshot was accepted", at, len(sound))
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 1 {
		t.Errorf("left over: %v, %v", left, err)
	}
}
