package replica

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
	"github.com/diarchy/diarchy/storage"
)

// A durable machine starts from its own data. The replica still replays the log since its snapshot, for the
// sessions and the numbers, but has no results for what the machine has stored. This file has what follows
// from that, and spares such a machine the snapshot.

// storedCalls are the calls that wait in the data with which a durable machine was opened. Whatever else
// seems to wait in the replay has ended in it. The zero value is for a machine that does not tell.
type storedCalls struct {
	numbers []uint64 // ascending
	settled bool     // the table of calls has no other open ones
}

func storedCallsOf(o *fsm.Opened) storedCalls {
	if !o.Capabilities.Waiting {
		return storedCalls{}
	}
	return storedCalls{numbers: slices.Sorted(slices.Values(o.Waiting))}
}

func (c *storedCalls) has(number uint64) bool {
	_, found := slices.BinarySearch(c.numbers, number)
	return found
}

// recallResults gives a batch that the machine has stored the only results that are still known: those of calls. It
// also gives the consumers its events.
func (a *applier) recallResults() error {
	b := &a.batch
	for i, e := range b.entries {
		if a.storesEvents() {
			if err := a.stored.RecallEvents(&a.st.consumers, b.positions[i], a.st.momentAt(e.Index, e.Time)); err != nil {
				return err
			}
		}
		if e.Caller.ID == 0 {
			continue
		}
		if _, seen := a.calls.EndOf(e.Index); seen || a.storedCalls.has(e.Index) {
			b.results[i].Err = fsm.Later
		}
	}
	return nil
}

// missOutputs is called for entries up to a position that a durable machine executed before its latest
// start. Unless this replica saw their results then, it cannot know how they have ended calls. It ends those calls at
// the first such entry, or else a later give-up would tell a client that an answered call had no answer.
func (a *applier) missOutputs(to engine.Position) {
	can := &a.opened.Capabilities
	if can.Events || can.Callers {
		a.st.digests.Blind = true
	}
	if can.Events {
		a.st.newestEvent = service.EventPosition{History: a.history, Number: a.st.number, Tick: to, Count: service.AllOutputs}
	}
	if !a.lacksOutputs(to) {
		return
	}
	if a.skipEvents(); !a.storedCalls.settled {
		a.storedCalls.settled = true
		a.calls.EndAllBut(a.storedCalls.has, a.endNow(service.Unknown))
	}
}

// hostFor returns the Host bytes for a call that takes a durable machine to a position, or nil for another machine.
func (a *applier) hostFor(to engine.Position) []byte {
	if !a.opened.Capabilities.Durable {
		return nil
	}
	a.machineGotTo = to
	return a.hostBytes(to)
}

// A lull says that no entry after From, and up to Through, has reached the machine in a directory. Many entries
// never do, so the snapshot of an idle group is further than its machine's data, and yet has the same state.
//
// One lull on disk is enough. If its snapshot is never finished, it holds for the one before too, unless the
// machine has passed that.
type lull struct {
	Dir     string          `json:"dir"`
	From    engine.Position `json:"from"`
	Through engine.Position `json:"through"`
}

const lullFile = "lull.json"

// lull returns the present one, or the zero value if there is none.
func (x *execution) lull() lull {
	if x.machineGotTo == 0 || x.machineGotTo >= x.at || !x.opened.Capabilities.Durable {
		return lull{}
	}
	return lull{filepath.Base(x.machineDir), x.machineGotTo, x.at}
}

// saveLull is called before the snapshot at the lull's end is stored.
func (s *shared) saveLull(l lull) {
	if l == (lull{}) {
		return
	}
	if err := storage.WriteJSON(s.dataDir.FS, s.dataDir.Path(lullFile), l); err != nil {
		s.log.Warn("a restart may have to load the snapshot", "err", err)
	}
}

// machineHasStateOf reports whether the data of a machine that was just opened is at least as new as the state at a position.
func (a *applier) machineHasStateOf(at engine.Position) bool {
	if a.machineStoredTo >= at {
		return true
	}
	var l lull
	return a.machineStoredTo != 0 && storage.ReadJSON(a.dataDir.FS, a.dataDir.Path(lullFile), &l) == nil &&
		l.Dir == filepath.Base(a.machineDir) && l.From == a.machineStoredTo && at <= l.Through
}

// putOffReplay counts the next replay as failed if its database fits nowhere, and then returns the reason. Each attempt
// would fill the disk for all of the node's groups. The first is always made, because the snapshot's state may be smaller.
func (a *applier) putOffReplay() error {
	_, err := oldFilesOf(a, a.machineStoredTo).place(a.ctx, a.launcher.Dirs.DatabaseBytes())
	if err == nil {
		return nil
	}
	a.stored.NoteFailedReplay()
	return fmt.Errorf("after a crash, the replica must rebuild its database in %s: %w, or copy another replica's state with 'diarchy group rebuild'",
		a.dataDir.OSPath(a.machineDir), err)
}

// recallKeys sets the results of the keys in a batch that the machine has stored.
func (a *applier) recallKeys() error {
	b, origin := &a.batch, &a.divergence.audit.Origin
	isOfFormerBuild := origin.Kept && a.newestSnapshot.Load().At < origin.FormerTo
	for i := range b.steps {
		if s := &b.steps[i]; s.key != nil && s.verdict == sessions.Execute {
			if err := a.stored.RecallResult(&s.key.record, b.positions[s.result], isOfFormerBuild, b.entries[s.result].Quota != 0); err != nil {
				return err
			}
		}
	}
	return nil
}
