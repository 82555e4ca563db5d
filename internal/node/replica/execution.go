package replica

import (
	"crypto/rand"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/versions"
	"github.com/diarchy/diarchy/internal/node/replica/internal/codec"
	"github.com/diarchy/diarchy/internal/node/replica/internal/consumers"
	"github.com/diarchy/diarchy/internal/node/replica/internal/digests"
	"github.com/diarchy/diarchy/internal/node/replica/internal/keys"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
	"github.com/diarchy/diarchy/internal/node/replica/internal/reloadguard"
	"github.com/diarchy/diarchy/internal/node/replica/internal/sessions"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
)

// execution is the state machine that the applier runs, and how far it has got. It is what the applier has in common
// with its parts. Only the applier's goroutine uses it.
type execution struct {
	*shared
	st      replicatedState
	history engine.UUID // id of the history as users see it; it also changes when the group is recovered from a lost quorum

	machine      fsm.Machine // nil while there is none
	machineDir   string      // where it keeps its data
	opened       fsm.Opened
	runningSince time.Time // zero while it does not run
	batch        batch     // in progress
	reloadGuard  reloadguard.Guard

	// The positions. DESIGN.md has them on one line.
	at              engine.Position
	replayTo        engine.Position // the state machine replays entries up to this position
	machineStoredTo engine.Position // a durable state machine had stored everything up to this position when it was opened
	machineGotTo    engine.Position // the same, but kept up while the state machine runs
}

// replicatedState is the state that all replicas share, apart from the state machine's own.
type replicatedState struct {
	level     int // the group's feature level, see package level
	number    uint64
	time      int64
	history   engine.UUID // id of the history according to the log; users get another id (historyOf)
	active    statefile.ActiveMachine
	writers   versions.Writers // may lack the running version; see upgrade.go
	sessions  *sessions.Table
	keys      *keys.Table
	consumers consumers.Table
	limits    codec.Limits
	digests   digests.State
	quota     codec.Quota
	// newestEvent is the position of the last event, or a later one. Its history is not kept up.
	newestEvent service.EventPosition
	// incarnation is the newest incarnation for which no jump of the numbers is due. It is 0 below
	// level.NumbersJump.
	incarnation uint32
	// skipped are the numbers of the newest commands that the group decided to skip,
	// sorted. The slice is never modified: a snapshot may hold it.
	skipped []uint64
	// skippedAt has the positions of the newest commands and ticks that were skipped.
	// switchedAt has the positions of the newest commands and ticks for which the group
	// switched to another state machine. Both lists are sorted.
	skippedAt, switchedAt []uint64
}

// isNew reports whether this replica comes to a position for the first time since it was opened.
func (x *execution) isNew(at engine.Position) bool { return at > x.progress.Position() }

func (x *execution) hostBytes(to engine.Position) []byte {
	return codec.HostRecord{At: to, Number: x.st.number, Group: x.cfg.Identity.ID, Skipped: x.st.skipped, SkippedAt: x.st.skippedAt}.Encode()
}

func (x *execution) addSkipped(numbers ...uint64) {
	x.st.skipped = poison.AddRecent(x.st.skipped, numbers...)
	x.skipped.Store(new(x.st.skipped))
}

// A seed belongs to the active machine, and DESIGN.md says why no replica can diverge through it. The first machine gets its
// seed from a codec.ControlSeed, and every later one from the entry that makes it active.

// takesFirstSeed reports whether a codec.ControlSeed counts at this point of the log.
func (st *replicatedState) takesFirstSeed() bool {
	return st.number == 0 && st.active.Name == "" && st.active.Seed.IsZero()
}

// setFirstSeed executes a codec.ControlSeed.
func (x *execution) setFirstSeed(d *codec.Decoder, at engine.Position) error {
	seed := d.Seed()
	if d.Bad {
		return unknownEntry(at, errUnknownControl)
	}
	if x.st.takesFirstSeed() {
		x.st.active.Seed = seed
		x.handle.Announce(x.opened, x.st.active)
	}
	return nil
}

var errTakesNoSeed = engine.ErrUnsupported.Because("the group has a seed for its ids and random numbers, and this build of its state machine " +
	"takes none, so it could compute other results: put the group's build back, or rebuild this one with the current SDK")

// seed returns fsm.Batch.Seed. A playback may try any build, because it compares the results.
func (x *execution) seed() (fsm.Seed, error) {
	switch {
	case x.opened.Capabilities.Seeded:
		return x.st.active.Seed, nil
	case x.st.active.Seed.IsZero() || x.isPlayback():
		return fsm.Seed{}, nil
	}
	return fsm.Seed{}, errTakesNoSeed
}

func drawSeed() (s fsm.Seed) {
	_, _ = rand.Read(s[:]) // never fails
	return s
}
