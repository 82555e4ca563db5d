package replica

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/internal/testkit/eventually"
)

func TestRestoreBackup(t *testing.T) {
	r := newRig(t, nil)
	id := service.SessionID{4}
	if err := r.g.OpenSession(context.Background(), id, service.SessionOptions{}); err != nil {
		t.Fatal(err)
	}
	r.mustAdd(10, service.Session{ID: id, Seq: 1})
	var archive bytes.Buffer
	rep, err := r.g.Backup(context.Background(), &archive)
	if err != nil {
		t.Fatal(err)
	}
	info, err := InspectBackup(bytes.NewReader(archive.Bytes()))
	if err != nil || info.Number != rep.Number || info.MachineName != "sum" || info.Group != "g" {
		t.Fatalf("%+v %v", info, err)
	}
	before := r.mustAdd(32, service.Session{ID: id, Seq: 2})
	hash, _, err := r.g.StageRestore(context.Background(), bytes.NewReader(archive.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	if got := r.sum(); got != 42 {
		t.Fatalf("staging changed the group: %d", got)
	}
	if err := r.restore(context.Background(), hash); err != nil {
		t.Fatal(err)
	}
	if got := r.sum(); got != 10 {
		t.Fatal(got)
	}
	if _, err := r.g.Query(context.Background(), service.ReadQuery{After: before.Token}); !errors.Is(err, engine.ErrOtherHistory) {
		t.Fatal(err)
	}
	if _, err := r.add(1, service.Session{ID: id, Seq: 3}); !errors.Is(err, engine.ErrSessionExpired) {
		t.Fatal(err)
	}
	if rec := r.mustAdd(1, service.Session{}); rec.Token.Number != 3 {
		t.Fatalf("numbers must continue above the old group's and the backup's: %+v", rec)
	}
	r.close()
	r.open()
	if got := r.sum(); got != 11 {
		t.Fatalf("after a restart: %d", got)
	}
}

// TestRestoreOnlyIfEmpty: a command is in the log, but not yet executed, when the leader
// finds the group without data. The restore must be refused, and the command kept.
func TestRestoreOnlyIfEmpty(t *testing.T) {
	archive := archiveOf(t, 10)
	r := newRig(t, func(r *rig) { r.cfg.ClusterLevel = func() int { return level.RestoreEmpty } })
	r.until("the group has the cluster's level", func() bool { return r.g.Status().Level == level.RestoreEmpty })
	hash := r.stagedFrom(archive)
	ctx, cancel := waitContext()
	defer cancel()
	if _, err := r.g.RestoreStaged(ctx, hash, true); err != nil || r.sum() != 10 {
		t.Fatalf("restore into a group without data: %v, the sum is %d", err, r.sum())
	}
	r = newRig(t, func(r *rig) { r.cfg.ClusterLevel = func() int { return level.RestoreEmpty } })
	r.until("the group has the cluster's level", func() bool { return r.g.Status().Level == level.RestoreEmpty })
	hash = r.stagedFrom(archive)
	entered, unblock := r.shared.block("apply", false)
	r.g.ProposeAsync(ctx, []service.Command{{Data: num(5)}}, func(int, service.Receipt, error) {})
	<-entered
	refused := make(chan error, 1)
	go func() { _, err := r.g.RestoreStaged(ctx, hash, true); refused <- err }()
	eventually.True(t, "the restore is proposed", func() bool { return r.g.a.pending.Len() == 2 })
	unblock()
	if err := <-refused; !errors.Is(err, engine.ErrConflict) || r.sum() != 5 {
		t.Errorf("restore after a command: %v, the sum is %d", err, r.sum())
	}
}

func TestDamagedBackupIsRefused(t *testing.T) {
	r := newRig(t, nil)
	r.mustAdd(10, service.Session{})
	var archive bytes.Buffer
	rep, err := r.g.Backup(context.Background(), &archive)
	if err != nil {
		t.Fatal(err)
	}
	whole := archive.Bytes()
	try := func(what string, b []byte) {
		t.Helper()
		_, _, err := r.g.StageRestore(context.Background(), bytes.NewReader(b))
		if !errors.Is(err, engine.ErrInvalid) || engine.HappenedOf(err) != engine.No {
			t.Errorf("%s: %v", what, err)
		}
	}
	for _, n := range []int{0, 10, 600, 1100, len(whole) / 2, len(whole) - 1600} {
		try(fmt.Sprintf("cut to %d of %d bytes", n, len(whole)), whole[:n])
	}
	at := bytes.Index(whole, []byte(snapshotMagic))
	for i := at; i < at+int(rep.Bytes); i += 7 {
		b := bytes.Clone(whole)
		b[i] ^= 0x10
		try(fmt.Sprintf("byte %d flipped", i), b)
	}
	r.shared.restoreErr = errors.New("written by a newer version")
	try("the machine refuses it", whole)
	if got := r.sum(); got != 10 {
		t.Fatal(got)
	}
}

func TestPayloadChecksumFindsEveryFlippedByte(t *testing.T) {
	r := newRig(t, nil)
	for range 10 {
		r.mustAdd(1, service.Session{})
	}
	if _, err := r.g.Snapshot(context.Background()); err != nil {
		t.Fatal(err)
	}
	whole := r.engine.Snap
	if err := statefile.CheckPayload(bytes.NewReader(whole), io.Discard); err != nil {
		t.Fatal(err)
	}
	for i := range whole {
		b := bytes.Clone(whole)
		b[i] ^= 1
		if statefile.CheckPayload(bytes.NewReader(b), io.Discard) == nil {
			t.Errorf("the flipped byte %d of %d was not found", i, len(whole))
		}
		if statefile.CheckPayload(bytes.NewReader(whole[:i]), io.Discard) == nil {
			t.Errorf("a payload cut to %d of %d bytes passed the check", i, len(whole))
		}
	}
}

// staged returns the names of the files in which the replica has stored payloads for a restore.
func (r *rig) staged() (names []string) {
	files, err := os.ReadDir(filepath.Join(r.cfg.Dir, "staged"))
	if err != nil {
		r.t.Fatal(err)
	}
	for _, f := range files {
		names = append(names, f.Name())
	}
	return names
}

// The leader must refuse a backup that the machine cannot restore. If the restore were
// committed, every replica would lose its machine for ever.
func TestBackupRefusedByTheMachineIsNotCommitted(t *testing.T) {
	archive := archiveOf(t, 3)
	for what, set := range map[string]func(*sumShared){
		"refused":     func(s *sumShared) { s.restoreErr = errors.New("written by a newer version") },
		"read partly": func(s *sumShared) { s.restorePart = true },
	} {
		r := newRig(t, nil)
		r.mustAdd(1, service.Session{})
		r.shared.mu.Lock()
		set(r.shared)
		r.shared.mu.Unlock()
		ctx, cancel := waitContext()
		defer cancel()
		hash, _, err := r.g.StageRestore(ctx, bytes.NewReader(archive))
		if !errors.Is(err, engine.ErrInvalid) || engine.HappenedOf(err) != engine.No {
			t.Fatalf("%s: %v", what, err)
		}
		if left := r.staged(); len(left) > 0 {
			t.Errorf("%s: %v is left", what, left)
		}
		if err := r.restore(ctx, hash); !errors.Is(err, engine.ErrInvalid) || engine.HappenedOf(err) != engine.No {
			t.Fatalf("%s: %v", what, err)
		}
		if got := r.sum(); got != 1 {
			t.Fatalf("%s: %d", what, got)
		}
	}
}

// appendRestore appends to the log a restore that another replica proposed.
func (r *rig) appendRestore(hash [32]byte, history engine.UUID) {
	h := codec.Header{Origin: 1, Time: 1}
	body := append(append([]byte{byte(codec.ControlRestore)}, hash[:]...), history[:]...)
	r.engine.Append(engine.Entry{Kind: engine.KindControl, Data: entryOf(&h, body)})
}

// stagedElsewhere returns another replica that has staged the archive's payload.
func stagedElsewhere(t *testing.T, archive []byte) (*Group, [32]byte) {
	o := newRig(t, nil)
	return o.g, o.stagedFrom(archive)
}

// A replica that has not staged the payload fetches it from any member. It cannot rely
// on the leader, which may have lost the payload or be this replica.
func TestMissingPayloadIsFetchedFromAnyMember(t *testing.T) {
	for _, leads := range []bool{true, false} {
		from, hash := stagedElsewhere(t, archiveOf(t, 3))
		var asked []engine.NodeID
		r := newRig(t, func(r *rig) {
			r.engine.Members = []engine.Member{{ID: "b"}, {ID: "c"}, {ID: "other"}}
			r.engine.NotLeader = !leads
			r.cfg.FetchPayload = func(_ context.Context, id engine.NodeID, hash [32]byte) (io.ReadCloser, error) {
				asked = append(asked, id)
				if id != "c" {
					return nil, engine.ErrInvalid.Because("payload is not here")
				}
				return from.OpenStaged(hash)
			}
		})
		r.appendRestore(hash, engine.UUID{9})
		r.until("restored", func() bool { return r.g.Status().History == engine.UUID{9} })
		if made, _ := r.shared.machines(); made != 2 {
			t.Errorf("%d machines: a missing payload must not restart the machine", made)
		}
		if !leads && asked[0] != "other" {
			t.Errorf("asked %v; expected the leader first", asked)
		}
	}
}

func TestDamagedStagedPayloadIsFetchedAgain(t *testing.T) {
	archive := archiveOf(t, 3)
	from, hash := stagedElsewhere(t, archive)
	r := newRig(t, func(r *rig) {
		r.engine.Members = []engine.Member{{ID: "b"}}
		r.cfg.FetchPayload = func(_ context.Context, _ engine.NodeID, hash [32]byte) (io.ReadCloser, error) {
			return from.OpenStaged(hash)
		}
	})
	r.mustAdd(1, service.Session{})
	r.stagedFrom(archive)
	path := filepath.Join(r.cfg.Dir, "staged", r.staged()[0])
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)-3] ^= 1
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	r.appendRestore(hash, engine.UUID{9})
	r.until("restored", func() bool { s := r.g.Status(); return s.History == engine.UUID{9} && s.Machine.State == "running" })
	if got := r.sum(); got != 3 {
		t.Error(got)
	}
}

// Without the payload the replica keeps its log and waits. It continues as soon as a
// member has the payload.
func TestRestoreWaitsForItsPayload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, hash := stagedElsewhere(t, archiveOf(t, 3))
		var missing atomic.Bool
		missing.Store(true)
		r := newRig(t, func(r *rig) {
			r.cfg.Dir = ""
			r.engine.Members = []engine.Member{{ID: "b"}}
			r.cfg.FetchPayload = func(_ context.Context, _ engine.NodeID, hash [32]byte) (io.ReadCloser, error) {
				if missing.Load() {
					return nil, engine.ErrInvalid.Because("payload is not here")
				}
				return from.OpenStaged(hash)
			}
		})
		r.mustAdd(1, service.Session{})
		before := r.g.Status().History
		r.appendRestore(hash, engine.UUID{9})
		time.Sleep(time.Minute)
		if s := r.g.Status(); s.History != before || s.Machine.State == "running" {
			t.Errorf("%+v", s)
		}
		missing.Store(false)
		time.Sleep(time.Minute)
		if got := r.sum(); got != 3 {
			t.Error(got)
		}
	})
}

// A staged payload is kept while the log contains the entry that restores it, whatever
// snapshots exist. Of the payloads without such an entry, only the newest two are kept.
func TestOldStagedPayloadsAreRemoved(t *testing.T) {
	r := newRig(t, nil)
	ctx, cancel := waitContext()
	defer cancel()
	r.engine.Mu.Lock()
	r.engine.KeepLog = true
	r.engine.Mu.Unlock()
	for i := range 5 {
		r.mustAdd(1, service.Session{})
		if err := r.restore(ctx, r.stagedFrom(archiveOf(t, i+1))); err != nil {
			t.Fatal(err)
		}
		if _, err := r.g.Snapshot(ctx); err != nil {
			t.Fatal(err)
		}
	}
	if left := r.staged(); len(left) != 5 {
		t.Errorf("%d payloads are left, but the log contains 5 restores", len(left))
	}
	r.engine.Mu.Lock()
	r.engine.KeepLog = false
	r.engine.Mu.Unlock()
	for range 2 {
		r.mustAdd(1, service.Session{})
		if _, err := r.g.Snapshot(ctx); err != nil {
			t.Fatal(err)
		}
	}
	if left := r.staged(); len(left) != 2 {
		t.Errorf("%d payloads left", len(left))
	}
}

// A replica replays a restore after it lost its machine. The state and the command
// numbers must be the same as before.
func TestReplayOfARestore(t *testing.T) {
	archive := archiveOf(t, 10)
	r := newRig(t, nil)
	ctx, cancel := waitContext()
	defer cancel()
	for range 3 {
		r.mustAdd(1, service.Session{})
	}
	if err := r.restore(ctx, r.stagedFrom(archive)); err != nil {
		t.Fatal(err)
	}
	before := r.mustAdd(5, service.Session{})
	if value(before) != 15 || before.Token.Number != 11 {
		t.Fatalf("%+v", before)
	}
	r.shared.mu.Lock()
	r.shared.dieAt[12] = 2
	r.shared.mu.Unlock()
	after := r.mustAdd(5, service.Session{})
	if value(after) != 20 || after.Token.Number != 12 || after.Token.History != before.Token.History {
		t.Errorf("%+v", after)
	}
}

func TestBackupWithoutAMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, func(r *rig) { r.shared.restoreErr = errors.New("no") })
		r.engine.Install(100, payloadOf(t, 3)) // this snapshot cannot be restored
		r.until("down", func() bool { return r.g.Status().Machine.State == "down" })
		ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
		defer cancel()
		var b bytes.Buffer
		_, err := r.g.Backup(ctx, &b)
		if !errors.Is(err, engine.ErrMachineDown) || b.Len() > 0 {
			t.Errorf("%v, %d bytes", err, b.Len())
		}
	})
}
