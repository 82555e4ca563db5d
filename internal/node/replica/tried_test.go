package replica

import (
	"bytes"
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
)

func atLevel(l int) func(*rig) {
	return func(r *rig) { r.cfg.ClusterLevel = func() int { return l } }
}

func (r *rig) expectRefusal(err, want error, words string) {
	r.t.Helper()
	if !errors.Is(err, want) || engine.HappenedOf(err) != engine.No || !strings.Contains(err.Error(), words) {
		r.t.Fatalf("got %v, want a refusal with %q", err, words)
	}
}

// The upgrade is in the log and waits for its outcome, so the backup is still tried on the old machine.
func TestRestoreBehindAnUpgradeIsRefused(t *testing.T) {
	for _, l := range []int{level.TriedOn - 1, level.TriedOn} {
		synctest.Test(t, func(t *testing.T) {
			archive := archiveOf(t, 5)
			v := newTwoVersions(t, atLevel(l))
			v.expectAdd(1, 1)
			v.must(v.g.proposer.followLevel(t.Context()))
			v.engine.FailSnapshots(errors.New("so that a restart replays the restore"))
			_, unblock := v.second.block("restore", false)
			upgraded, restored := make(chan error), make(chan error)
			go func() { upgraded <- v.upgrade() }()
			synctest.Wait()
			hash := v.stagedFrom(archive)
			go func() { restored <- v.restore(t.Context(), hash) }()
			synctest.Wait()
			unblock()
			v.must(<-upgraded)
			v.expectRefusal(<-restored, engine.ErrInvalid, "an upgrade has come in between")
			v.close()
			v.open()
			if got := v.sum(); got != 1 {
				t.Errorf("level %d: the sum is %d after a replay", l, got)
			}
			if v.must(v.restore(t.Context(), v.stagedFrom(archive))); v.sum() != 5 {
				t.Errorf("level %d: the sum is %d after the second restore", l, v.sum())
			}
		})
	}
}

func TestPayloadFromBeforeARestartIsTriedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newTwoVersions(t, atLevel(level.TriedOn))
		hash := v.stagedFrom(archiveOf(t, 5))
		v.must(v.upgrade())
		v.close()
		v.open()
		v.expectAdd(1, 2)
		v.second.failRestores(errors.New("a unique index"))
		v.expectRefusal(v.restore(t.Context(), hash), engine.ErrInvalid, "a unique index")
		v.second.failRestores(nil)
		if v.must(v.restore(t.Context(), hash)); v.sum() != 5 {
			t.Errorf("the sum is %d", v.sum())
		}
	})
}

func (s *sumShared) failRestores(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.restoreErr = err
}

func TestUpgradeIsRefusedAfterAnotherChange(t *testing.T) {
	archive := archiveOf(t, 1)
	for words, between := range map[string]func(*spoiling) error{
		"was restored":             func(s *spoiling) error { return s.restore(s.t.Context(), s.stagedFrom(archive)) },
		"changed to machine other": func(s *spoiling) error { return s.upgradeTo("other") },
	} {
		withSpoiling(t, staysIntact, func(t *testing.T, s *spoiling) {
			s.mustAdd(1, service.Session{})
			s.engine.FailSnapshots(errors.New("so that a restart replays the upgrade"))
			trial, err := Trial{Machine: "mended"}.Pin(s.g)
			s.must(err)
			s.must(between(s))
			runs := s.g.Status().Machine.Machine
			_, err = trial.Commit(t.Context(), s.g, 0)
			s.expectRefusal(err, engine.ErrNotUpgraded, words)
			s.restart()
			if m := s.g.Status().Machine; m.Machine != runs || m.State != "running" {
				t.Errorf("after a replay: %+v", m)
			}
			trial, err = trial.Pin(s.g)
			s.must(err)
			s.mustAdd(1, service.Session{}) // commands may come in between
			_, err = trial.Commit(t.Context(), s.g, 0)
			s.must(err)
		})
	}
}

// The mended machine stands for all machines of the replay, whichever a restore names.
func TestMendedReplayRestoresWhatTheGroupHas(t *testing.T) {
	for _, after := range []engine.Position{0, 2} {
		withSpoiling(t, staysIntact, func(t *testing.T, s *spoiling) {
			s.mustAdd(1, service.Session{})
			s.engine.FailSnapshots(errors.New("so that the replay begins at the start"))
			refused := s.stagedFrom(archiveOf(t, 3))
			s.must(s.upgradeTo("other"))
			s.must(s.restore(t.Context(), s.stagedFrom(archiveOf(t, 5))))
			s.expectRefusal(s.restore(t.Context(), refused), engine.ErrInvalid, "tried on machine first")
			to := Trial{Machine: "mended", ReplayAfter: after, UpgradeOptions: service.UpgradeOptions{Replay: true}, CompareFields: true}
			_, _, err := to.Run(t.Context(), s.g)
			s.must(err)
			if _, err := to.Commit(t.Context(), s.g, 0); err != nil || s.sum() != 5 {
				t.Errorf("a replay after position %d: the sum is %d, %v", after, s.sum(), err)
			}
		})
	}
}

func TestEarlierLevelsGetNoEntryThatNamesItsTrial(t *testing.T) {
	withSpoilingAt(t, level.TriedOn-1, staysIntact, func(t *testing.T, s *spoiling) {
		s.mustAdd(1, service.Session{})
		s.engine.FailSnapshots(errors.New("so that the log stays"))
		s.must(s.restore(t.Context(), s.stagedFrom(archiveOf(t, 1))))
		trial, err := Trial{Machine: "mended"}.Pin(s.g)
		s.must(err)
		_, err = trial.Commit(t.Context(), s.g, time.Second)
		s.must(err)
		entries, _, err := s.g.Entries(1, 1<<20)
		s.must(err)
		found, upgrade := 0, encodeUpgrade(codec.Successor{Machine: "mended"}, time.Second)
		for i := range entries {
			kind, _ := codec.ControlOf(&entries[i])
			if kind == codec.ControlRestore || bytes.HasSuffix(entries[i].Data, upgrade) {
				found++
			}
		}
		if found != 2 {
			t.Errorf("%d of the two entries have the former format", found)
		}
	})
}

func TestExportPlaysARevert(t *testing.T) {
	withSpoiling(t, staysIntact, func(t *testing.T, s *spoiling) {
		s.engine.FailSnapshots(errors.New("so that the export begins at the start"))
		s.mustAdd(1, service.Session{})
		s.must(s.upgradeTo("other"))
		s.mustAdd(2, service.Session{})
		kept, err := os.ReadFile(s.g.KeptState(t.Context()))
		s.must(err)
		r, err := s.g.PlanRevert("other", bytes.NewReader(kept))
		s.must(err)
		hash, err := r.Stage(t.Context(), s.g, bytes.NewReader(kept))
		s.must(err)
		s.must(r.Commit(t.Context(), s.g, hash))
		s.must(s.upgradeTo("mended"))
		s.expectRefusal(r.Commit(t.Context(), s.g, hash), engine.ErrConflict, "has changed its machine")
		s.mustAdd(4, service.Session{})
		var file bytes.Buffer
		_, err = s.g.Export(t.Context(), &file)
		s.must(err)
		x, err := OpenExport(t.Context(), bytes.NewReader(file.Bytes()))
		s.must(err)
		if got := strings.Join(x.Machines, " "); got != "first other first mended" || s.sum() != 5 {
			t.Errorf("the machines are %s, and the sum is %d", got, s.sum())
		}
		p, err := x.Play(t.Context(), PlaybackConfig{Machines: s.cfg.Machines})
		s.must(err)
		defer p.Close()
		if _, err := p.playTo(service.Until{}); err != nil || p.a.st.active.Name != "mended" || p.a.st.number != s.g.Status().Number {
			t.Errorf("the playback ends on %s: %v", p.a.st.active.Name, err)
		}
	})
}

// The machine that fails to load is another version than the one that comes to the entry.
func TestRevertThatCannotBeLoadedHalts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := &databases{}
		first := "1"
		r := newRig(t, func(r *rig) {
			atLevel(level.Reverts)(r)
			r.cfg.Machines = func(name string) (fsm.Factory, error) {
				if name == "1" {
					name = first
				}
				return func(context.Context) (fsm.Machine, error) { return &database{databases: all, version: name}, nil }, nil
			}
			r.cfg.MachineName = "1"
			r.cfg.Machine, _ = r.cfg.Machines("1")
		})
		r.mustAdd(1, service.Session{})
		r.must(r.upgradeTo("2"))
		kept, err := os.ReadFile(r.g.KeptState(t.Context()))
		r.must(err)
		back, err := r.g.PlanRevert("2", bytes.NewReader(kept))
		r.must(err)
		hash, err := back.Stage(t.Context(), r.g, bytes.NewReader(kept))
		r.must(err)
		first = "failing"
		ctx, cancel := waitContext()
		defer cancel()
		_ = back.Commit(ctx, r.g, hash)
		_ = r.g.awaitChange(ctx, func() bool { return r.g.Status().Machine.State == "halted" })
		if m := r.g.Status().Machine; m.State != "halted" || m.Machine != "2" || !m.Halted.Restore {
			t.Errorf("%+v", m)
		}
	})
}
