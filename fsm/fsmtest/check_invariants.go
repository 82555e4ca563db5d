package fsmtest

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

const invariants = "invariants"

func checkInvariants(r *rig) error {
	s, err := r.start()
	if err != nil {
		return err
	}
	if s.opened.Invariant == nil && s.opened.Next == nil {
		return notApplicable("the machine states no invariant")
	}
	runner := script.Runner{New: r.player, Commands: r.commands(streamCommands, r.o.Commands)}
	err = runner.Search(r.ctx, r.o.Seed, 10*len(runner.Commands))
	if f, ok := errors.AsType[*script.Failure](err); ok {
		ctx, cancel := context.WithTimeout(r.ctx, r.o.Timeout)
		defer cancel()
		return runner.Shrink(ctx, f)
	}
	return err
}

// player implements script.Start.
func (r *rig) player(context.Context) (script.Player, error) {
	s, err := r.start()
	if err != nil {
		return script.Player{}, err
	}
	r.subjects = r.subjects[:len(r.subjects)-1] // the runner closes it
	return script.Player{Machine: s.m, Opened: s.opened, Timeout: r.o.Timeout}, nil
}

func saveScript(t *testing.T, dir string, f *script.Failure) {
	path := filepath.Join(dir, fmt.Sprintf("%.4x.script", sha256.Sum256(f.Script.File(""))))
	if err := cmp.Or(os.MkdirAll(dir, 0o777), os.WriteFile(path, f.File(), 0o666)); err != nil {
		t.Errorf("save the script: %v", err)
		return
	}
	t.Logf("The script is saved as %s. This test replays it for as long as you keep it.", path)
}

// savedScripts returns a check for each script in a directory.
func savedScripts(dir string) (all []Check) {
	files, _ := os.ReadDir(dir) // most tests have no such directory
	for _, f := range files {
		if filepath.Ext(f.Name()) == ".script" {
			all = append(all, Check{f.Name(), "a saved script passes", func(r *rig) error { return r.replay(filepath.Join(dir, f.Name())) }})
		}
	}
	return all
}

func (r *rig) replay(path string) error {
	file, err := os.ReadFile(path)
	if err != nil {
		return noVerdict(err)
	}
	s, err := script.Parse(file)
	switch {
	case err != nil:
		return noVerdict(fmt.Errorf("%s: %w", path, err))
	case s.Upgrades():
		return notApplicable("a script with an upgrade needs 'diarchy plugin verify --from OLD --script FILE'")
	}
	return script.Runner{New: r.player}.Play(r.ctx, s)
}

// checkInvariant ends the test if a batch with one result has broken the invariant.
func (r *Replica) checkInvariant(b fsm.Batch, result fsm.Result) {
	r.t.Helper()
	last, what := fsm.Step{Entry: fsm.Entry{Time: b.Time}, Notices: b.Notices, Result: result}, script.ShownTick(b.Notices)
	if len(b.Entries) > 0 {
		last.Entry, what = b.Entries[0], script.ShownCommand(b.Entries[0])
	}
	if err := r.player.Check(r.t.Context(), last); err != nil {
		r.t.Fatalf("after %s: %v", what, err)
	}
}
