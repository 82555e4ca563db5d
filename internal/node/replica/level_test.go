package replica

import (
	"bytes"
	"context"
	"encoding/binary"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/digests"
	"github.com/diarchy/diarchy/internal/node/replica/internal/life"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

const snapshotMagic = "DIARCHYP"

// snapshotFormat takes a snapshot and returns its format version.
func (r *rig) snapshotFormat() uint16 {
	r.t.Helper()
	ctx, cancel := waitContext()
	defer cancel()
	if _, err := r.g.Snapshot(ctx); err != nil {
		r.t.Fatal(err)
	}
	return binary.LittleEndian.Uint16(r.engine.Snap[len(snapshotMagic):])
}

func TestGroupFollowsTheClustersLevel(t *testing.T) {
	var cluster atomic.Int32
	cluster.Store(1)
	r := newRig(t, func(r *rig) { r.cfg.ClusterLevel = func() int { return int(cluster.Load()) } })
	r.mustAdd(1, service.Session{})
	if l, f := r.g.Status().Level, r.snapshotFormat(); l != 1 || f != statefile.FormatFirst {
		t.Fatalf("level %d, snapshot format %d: earlier releases could not read it", l, f)
	}
	cluster.Store(level.Max)
	r.until("the group reaches the cluster's level", func() bool { return r.g.Status().Level == level.Max })
	r.mustAdd(2, service.Session{})
	if f := r.snapshotFormat(); f != statefile.FormatCallers {
		t.Fatalf("snapshot format %d does not contain the level", f)
	}
	r.close()
	r.cfg.ClusterLevel = nil
	r.open()
	if sum := r.sum(); sum != 3 || r.g.Status().Level != level.Max {
		t.Fatalf("after a restart the sum is %d, the level %d", sum, r.g.Status().Level)
	}
}

// TestCallersBeginAtTheSameCommand: a replica that starts from a snapshot of the level before comes to the
// same callers and digests as one that has executed the whole log.
func TestCallersBeginAtTheSameCommand(t *testing.T) {
	var cluster atomic.Int32
	cluster.Store(level.Callers - 1)
	talking(t, func(r *rig, _ *talker) {
		r.cfg.CreatedLevel, r.cfg.ClusterLevel = level.Callers-1, func() int { return int(cluster.Load()) }
	}, func(t *testing.T, r *talkRig) {
		sum := func() uint64 {
			var d digests.State
			r.must(r.g.a.captures.withState(t.Context(), forOwnBackup, func(_ context.Context, w *statefile.PayloadWriter, _ engine.Position) error {
				w.Machine.Release()
				return d.Decode(w.Info.Digest)
			}))
			return d.Sum
		}
		r.session(1)
		r.say(1, "emit a 1")
		var released digests.State
		released.Add([]fsm.Entry{{Index: 1, Data: []byte("emit a 1\n")}}, make([]fsm.Result, 1))
		if got := sum(); got != released.Sum {
			t.Fatal("below the level, the digest covers an event")
		}
		r.snapshot()
		r.say(1, "emit a 2")
		cluster.Store(level.Callers)
		r.session(2) // raises the group's level
		r.say(1, "emit a 3")
		who, want := string(r.say(1, "who").Value), sum()
		r.restart()
		if got := sum(); got != want {
			t.Errorf("the sum is %x, and was %x before the restart", got, want)
		}
		if again := string(r.say(1, "who").Value); who != "{3 }" || again != who {
			t.Errorf("the caller is %s, and was %s before the restart", again, who)
		}
	})
}

// TestLaterLevelStopsTheMachine: an entry that only a newer release understands must not
// be skipped, so the machine stops. The replica's engine still stores entries and votes.
func TestLaterLevelStopsTheMachine(t *testing.T) {
	r := newRig(t, nil)
	r.mustAdd(1, service.Session{})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		_, _ = r.g.proposer.control(ctx, binary.AppendUvarint([]byte{byte(codec.ControlRaiseLevel)}, level.Max+1))
	}()
	r.until("the machine has stopped", func() bool { return r.g.Status().Machine.State == life.Down.String() })
	s := r.g.Status()
	if !strings.Contains(s.Machine.Err, "use a newer release") || s.Err != "" || s.Number != 1 {
		t.Fatalf("the status is %+v", s)
	}
}

// limited is a machine that follows the limits of its group.
type limited struct {
	fsm.Machine
	set *atomic.Int64
}

func (m limited) SetLimits(commandBytes, _ int) { m.set.Store(int64(commandBytes)) }

// TestMachineLimitsFromLevel2: releases that know only level 1 do not tell machines the limits.
// A group of level 1 may have replicas of such a release. So none of its replicas may tell its
// machine the limits. Otherwise the replicas' results could differ.
func TestMachineLimitsFromLevel2(t *testing.T) {
	for created, want := range map[int]int64{0: 0, 1: 0, level.MachineLimits: 12345} {
		var set atomic.Int64
		r := newRig(t, func(r *rig) {
			r.cfg.CreatedLevel, r.cfg.Limits.CommandBytes = created, 12345
			r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
				m, err := r.shared.factory(ctx)
				return limited{m, &set}, err
			}
		})
		r.mustAdd(1, service.Session{})
		if got := set.Load(); got != want {
			t.Errorf("a group of level %d has set the limit %d, expected %d", created, got, want)
		}
	}
}

func TestBackupOfALaterLevelIsRefused(t *testing.T) {
	later := newRig(t, func(r *rig) { r.cfg.CreatedLevel = level.InSnapshots })
	later.mustAdd(1, service.Session{})
	r := newRig(t, nil)
	r.mustAdd(7, service.Session{})
	ctx, cancel := waitContext()
	defer cancel()
	var archive bytes.Buffer
	if _, err := later.g.Backup(ctx, &archive); err != nil {
		t.Fatal(err)
	}
	hash, _, err := r.g.StageRestore(ctx, &archive)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.restore(ctx, hash); engine.AsError(err).Code != engine.CodeInvalid || !strings.Contains(err.Error(), "upgrade status") {
		t.Fatalf("restore: %v", err)
	}
	if got := r.sum(); got != 7 {
		t.Fatalf("the refused restore has changed the sum to %d", got)
	}
}

// leveled is a machine whose state has a feature level, such as the catalogue.
type leveled struct {
	fsm.Machine
	kept *atomic.Int64
}

func (m leveled) KeepLevel(l int) { m.kept.Store(int64(l)) }

func TestMachineLearnsTheLevelBeforeARestore(t *testing.T) {
	var kept atomic.Int64
	r := newRig(t, func(r *rig) {
		r.cfg.CreatedLevel = level.InSnapshots
		r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
			m, err := r.shared.factory(ctx)
			return leveled{m, &kept}, err
		}
	})
	r.mustAdd(1, service.Session{})
	ctx, cancel := waitContext()
	defer cancel()
	var archive bytes.Buffer
	if _, err := r.g.Backup(ctx, &archive); err != nil {
		t.Fatal(err)
	}
	hash, _, err := r.g.StageRestore(ctx, &archive)
	if err == nil {
		err = r.restore(ctx, hash)
	}
	if err != nil || kept.Load() != level.InSnapshots {
		t.Fatalf("restore: %v; the machine was told level %d", err, kept.Load())
	}
}
