package replica

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/internal/level"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
)

func withNotes(r *rig) { r.cfg.CreatedLevel = level.HandoverNotes }

// note commits the handover note of the leader that has written the method foreign's commands.
func (r *skipRig) note(acknowledgedTo engine.Position) {
	r.engine.Append(engine.Entry{Kind: engine.KindControl, Data: entryOf(&codec.Header{Origin: 1}, poison.HandoverNote(acknowledgedTo))})
}

func (r *skipRig) notes() (n int) {
	entries, _, _ := r.g.Entries(1, catchUpBytes)
	for i := range entries {
		if kind, _ := codec.ControlOf(&entries[i]); kind == codec.ControlHandoverNote {
			n++
		}
	}
	return n
}

// Each skip takes longer than the replica has to stop. It is its own successor.
func TestStoppedLeaderLeavesItsSkipsToTheNext(t *testing.T) {
	for _, durable := range []bool{false, true} {
		skipping(t, &brittles{startTakes: 2 * closeDrain, durable: durable}, withNotes, func(t *testing.T, r *skipRig) {
			r.begin("a")()
			crashed := r.begin("boom", "boom", "b", "boom")
			time.Sleep(time.Second)
			r.close()
			r.expect("answers", slices.Compact(crashed()), string(engine.CodeMaybe))
			r.open()
			r.engine.Lead(true)
			time.Sleep(10 * time.Minute)
			r.seq = 1
			r.expect("retries", r.begin("boom", "boom", "b", "boom")()[1:], wasSkipped, "b", wasSkipped)
			r.expect("state", r.read(service.Linearizable), "a", "b")
		})
	}
}

func TestNoteDoesNotCoverWhatWasAnswered(t *testing.T) {
	skipping(t, &brittles{startTakes: 2 * closeDrain}, withNotes, func(t *testing.T, r *skipRig) {
		r.begin("a")()
		r.begin("boom")
		time.Sleep(time.Second)
		r.close()
		r.allergy.Store("a")
		r.open()
		r.engine.Lead(true)
		r.expectHalt(1, "only the leader that has proposed")
	})
}

func TestFollowerTakesOverTheSkips(t *testing.T) {
	skipping(t, &brittles{}, withNotes, func(t *testing.T, r *skipRig) {
		r.engine.Lead(false)
		at := r.foreign("a", "boom", "boom", "b")
		time.Sleep(time.Second)
		r.note(at)
		r.engine.Lead(false) // the election takes long
		time.Sleep(poison.Patience / 2)
		r.engine.Lead(true)
		time.Sleep(time.Second)
		r.expect("state", r.read(service.Linearizable), "a", "b")
		r.expectMachines(1 + 2)
	})
}

// The next leader executes the command, and shows it to readers. After a restart, it is no longer its to skip.
func TestNoteLapsesInAnIdleGroup(t *testing.T) {
	skipping(t, &brittles{}, func(r *rig) { withNotes(r); r.cfg.PeerState = nil; r.engine.Members = nil }, func(t *testing.T, r *skipRig) {
		r.engine.Lead(false)
		r.note(r.foreign("a") - 1)
		r.engine.Lead(true)
		time.Sleep(time.Second)
		r.close()
		r.allergy.Store("a")
		r.open()
		r.engine.Lead(true)
		r.expectHalt(1, "only the leader that has proposed")
	})
}

func TestLeaderAnswersNothingAfterItsNote(t *testing.T) {
	set := func(r *rig) { withNotes(r); r.cfg.MachineStallAfter = time.Hour }
	skipping(t, &brittles{commandTakes: time.Minute}, set, func(t *testing.T, r *skipRig) {
		slow := r.begin("a")
		r.engine.OnTransfer = func(int) error {
			r.expect("a command during the handover", r.begin("b")(), string(engine.CodeNotLeader))
			time.Sleep(2 * time.Minute)
			return errors.New("the successor has gone")
		}
		r.g.HandOver(t.Context(), "b", "a test")
		r.engine.OnTransfer = nil
		r.expect("answers", slow(), string(engine.CodeMaybe))
		r.seq = 1
		r.expect("a command after the failed handover", r.begin("b")(), "b")
	})
}

func TestNoteIsWrittenOnlyWhereItIsNeededAndUnderstood(t *testing.T) {
	for name, x := range map[string]struct {
		set   func(*rig)
		takes time.Duration
		notes int
	}{
		"a command waits":    {withNotes, time.Minute, 1},
		"it ends in time":    {withNotes, time.Millisecond, 0},
		"an earlier level":   {func(r *rig) { r.cfg.CreatedLevel = level.HandoverNotes - 1 }, time.Minute, 0},
		"a group that halts": {func(r *rig) { withNotes(r); r.cfg.SkipsCrashes = nil }, time.Minute, 0},
	} {
		set := func(r *rig) { x.set(r); r.cfg.MachineStallAfter = time.Hour }
		skipping(t, &brittles{commandTakes: x.takes}, set, func(t *testing.T, r *skipRig) {
			synctest.Wait() // for the new leader's tick, which could need a note if it followed the command
			answers := r.begin("a")
			synctest.Wait()
			r.g.HandOver(t.Context(), "b", "a test")
			if got := answers(); r.notes() != x.notes || (got[0] == "a") != (x.notes == 0) {
				t.Errorf("%s: %d notes, and the answer %q", name, r.notes(), got)
			}
			time.Sleep(x.takes)
		})
	}
}
