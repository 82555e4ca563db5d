package compare

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/raftengine"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/vsrengine"
)

// unsynced ignores the syncs of files, once it is told to.
type unsynced struct {
	storage.FS
	ignores func() bool
}

type unsyncedFile struct {
	storage.File
	ignores func() bool
}

func (u unsynced) OpenFile(name string, flag int) (storage.File, error) {
	f, err := u.FS.OpenFile(name, flag)
	if err != nil {
		return nil, err
	}
	return unsyncedFile{f, u.ignores}, nil
}

func (f unsyncedFile) Sync() error {
	if f.ignores() {
		return nil
	}
	return f.File.Sync()
}

// lazy returns VSR without syncs after the given position of the group under test.
func lazy(after engine.Position) engine.Driver {
	d := vsrengine.Driver()
	start := d.New
	d.New = func(ctx context.Context, c engine.Config) (engine.Engine, error) {
		var committed atomic.Uint64
		c.Trace = func(e engine.TraceEvent) {
			if e.Kind == engine.TraceCommitted && c.Group.Name == groupName {
				committed.Add(uint64(e.Commands))
			}
		}
		c.FS = unsynced{c.FS, func() bool { return committed.Load() >= uint64(after) }}
		return start(ctx, c)
	}
	return d
}

func TestPowerCut_extended(t *testing.T) {
	r, err := Run(t.Context(), Config{Faults: []string{powerCut}, Work: Work{Repeats: 1}, Dir: t.TempDir(), Contestants: []Contestant{
		InProcess{Name: "raft", Driver: raftengine.Driver()}.Contestant(),
		InProcess{Name: "vsr", Driver: vsrengine.Driver()}.Contestant(),
		InProcess{Name: "lazy", Driver: lazy(5)}.Contestant(),
		InProcess{Name: "stock", Driver: raftengine.Driver(), Options: map[string]string{"stock": "true"}}.Contestant(),
		InProcess{Name: "memory", Driver: vsrengine.Driver(), Durability: "memory"}.Contestant(),
	}})
	if err != nil {
		t.Fatal(err)
	}
	advice := Recommend(r)
	lost := advice.Figures[len(advice.Figures)-1].Values
	if wrong := Wrong(r); len(wrong) != 1 || !wrong["lazy"] || lost[2] == "0" || !slices.Equal(slices.Delete(lost, 2, 3), []string{"0", "0", "not tested", "not tested"}) {
		t.Errorf("%+v, problems %q", r.PowerCuts, r.Problems)
	}
	for _, want := range []string{"lazy is left out", "stock was not tested: it cannot run on a simulated disk", "memory was not tested: it keeps its log in memory"} {
		if !strings.Contains(strings.Join(advice.Notes, " "), want) {
			t.Errorf("no note %q in %q", want, advice.Notes)
		}
	}
}

// An engine that cannot start from what a power cut has left has lost everything.
func TestEngineThatNeverSyncsLosesAll_extended(t *testing.T) {
	defer func(d time.Duration) { restartWithin = d }(restartWithin)
	restartWithin = time.Second
	round, err := InProcess{Driver: lazy(0)}.cutPower(t.Context(), Work{Nodes: 3})
	if err != nil || round.Verdict.Lost == 0 {
		t.Errorf("%+v, %v", round, err)
	}
	t.Log(round.Verdict.Why)
}

func TestDurabilityIsNotAssumed(t *testing.T) {
	if notes := Recommend(&Result{}).Notes; len(notes) != 1 || !strings.HasPrefix(notes[0], "Durability was not tested") {
		t.Errorf("%q", notes)
	}
}
