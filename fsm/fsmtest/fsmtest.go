// Package fsmtest tests a machine against the contract of package fsm. The machine can
// run in the test's process, behind real gRPC, or in its own process. The package uses
// only the interface fsm.Machine, and no engine.
//
//	func TestMachine(t *testing.T) {
//		fsmtest.Run(t, fsmtest.InProcess(func() fsm.Machine { return kv.New() }), fsmtest.Options{
//			Command: func(r *rand.Rand) []byte { … },
//		})
//	}
//
// A passed check is no proof: it only means that the commands of this check showed no
// fault. So provide commands that change the state, and run the tests with -race. To
// test your machine's own answers, use [Start].
//
// A machine with Capabilities.Callers gets its commands from a few callers, and some without one. Between
// the commands, callers end and give up calls. Options.Seed decides all this.
//
// Read fsmtest.go first, then the checks in the files check_*.go, one function each.
// rig.go and subject.go contain what the checks share. replica.go and caller.go are for your own tests.
package fsmtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/script"
)

// Options set the commands and queries for the checks. With zero Options, the commands
// and queries come from the machine's Opened.Commands and Opened.Queries, or are random
// bytes if the machine has no examples.
type Options struct {
	// Command generates one command. The checks do not modify the bytes. Equal Seeds
	// give equal sequences of calls. nil uses the machine's own examples.
	Command func(*rand.Rand) []byte
	// Corpus is a list of commands with which every check begins.
	Corpus [][]byte
	// Query generates one query. If it is nil and Queries is empty, the machine's own
	// examples are used.
	Query func(*rand.Rand) []byte
	// Queries are sent in every check. The more of the state they show, the more faults
	// the checks find.
	Queries [][]byte

	// Seed is the seed for Command and Query; 0 means 1.
	Seed uint64
	// Commands is the approximate number of commands in a check, without the Corpus; 0
	// means 200, -1 none. The check "invariants" has ten times as many.
	Commands int
	// LargeBytes is the size of a large command; 0 means 1 MiB.
	LargeBytes int
	// SnapshotsDiffer says that equal states may write different snapshots. The checks
	// then compare only queries, digests and results. It is ignored for a machine with
	// Capabilities.CanonicalSnapshots.
	SnapshotsDiffer bool
	// Timeout is the time limit for each call; 0 means 30 s.
	Timeout time.Duration
}

func (o Options) withDefaults() Options {
	o.Seed, o.Commands = cmp.Or(o.Seed, 1), cmp.Or(o.Commands, 200)
	o.LargeBytes, o.Timeout = cmp.Or(o.LargeBytes, 1<<20), cmp.Or(o.Timeout, 30*time.Second)
	return o
}

// InProcess turns a constructor into a factory.
func InProcess(new func() fsm.Machine) fsm.Factory {
	return func(context.Context) (fsm.Machine, error) { return new(), nil }
}

// Run runs every check as a subtest. The factory must return new, empty machines that
// share nothing. A check uses up to five machines at the same time.
//
// A script that fails the check "invariants" is saved in the directory testdata/NAME, where NAME is that
// of the test. Run replays every file *.script there, also those from 'diarchy plugin verify'.
func Run(t *testing.T, factory fsm.Factory, o Options) {
	dir := filepath.Join("testdata", t.Name())
	for _, c := range append(Checks(), savedScripts(dir)...) {
		t.Run(c.Name, func(t *testing.T) {
			switch err := c.Run(t.Context(), factory, o); {
			case errors.Is(err, ErrNotApplicable):
				t.Skip(err)
			case errors.Is(err, ErrNoVerdict):
				t.Error(err)
			case err != nil:
				t.Errorf("%s: %v", c.Promise, err)
				if f, ok := errors.AsType[*script.Failure](err); ok && c.Name == invariants {
					saveScript(t, dir, f)
				}
			}
		})
	}
}

// ErrNotApplicable marks the error of a check for a feature that the machine does not
// have.
var ErrNotApplicable = errors.New("not applicable")

// ErrNoVerdict marks the error of a check that could not do its work. It says nothing about the machine.
var ErrNoVerdict = errors.New("no verdict on the machine")

func noVerdict(err error) error { return fmt.Errorf("%w: %w", ErrNoVerdict, err) }

func notApplicable(why string) error { return fmt.Errorf("%w: %s", ErrNotApplicable, why) }

// A Check tests one promise of the contract.
type Check struct {
	// Name is a short identifier in lower-case words with hyphens.
	Name string
	// Promise is the requirement of the contract, as a sentence.
	Promise string

	run func(*rig) error
}

// Run tests machines from factory. It returns a *Failure if the promise is broken, or
// if the machine or the factory returns an error. Other errors wrap [ErrNotApplicable] or [ErrNoVerdict].
func (c Check) Run(ctx context.Context, factory fsm.Factory, o Options) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	disk, err := os.MkdirTemp("", "fsmtest")
	if err != nil {
		return noVerdict(err)
	}
	r := &rig{ctx: ctx, factory: factory, o: o.withDefaults(), disk: disk}
	own := script.Guarded("the check", func() error { // each call of the machine has its own guard
		if err = r.askForExamples(); err == nil {
			err = c.run(r)
		}
		return nil
	})
	err = cmp.Or(err, r.closeAll())
	if own = cmp.Or(own, os.RemoveAll(disk)); own != nil && err == nil {
		return noVerdict(own)
	}
	if err == nil || errors.Is(err, ErrNotApplicable) || errors.Is(err, ErrNoVerdict) {
		return err
	}
	return &Failure{Given: r.given.Load(), Err: err}
}

// A Failure says how a promise was broken.
type Failure struct {
	// Given is the number of the last command that any machine received before the failure.
	// Later commands cannot be the cause.
	Given uint64
	// Err describes the failure. It wraps a *Divergence if two machines gave different
	// results.
	Err error
}

func (f *Failure) Error() string { return f.Err.Error() }
func (f *Failure) Unwrap() error { return f.Err }

// A Divergence is a command with two different results. If notices came just before the command and
// gave different results, One and Other are those.
type Divergence struct {
	Entry fsm.Entry
	One   fsm.Result
	Other fsm.Result
	err   error
}

func (d *Divergence) Error() string {
	return fmt.Sprintf("%s: %v", script.ShownCommand(d.Entry), d.err)
}

// Checks returns all checks, the basic ones first.
func Checks() []Check {
	return []Check{
		{"open", "Open returns the same for every new machine", checkOpen},
		{"deterministic", "the same commands give the same results and the same state on every replica", checkDeterministic},
		{"batches", "results and state do not depend on how commands are split into batches", checkBatches},
		{"keeps-no-data", "the machine does not use the bytes of a batch after Apply returns", checkKeepsNoData},
		{"results-stand", "results and query answers do not change before the next Apply returns", checkResultsStand},
		{"sizes", "empty and large commands are executed or rejected by a result, never by Apply's error", checkSizes},
		{"random-bytes", "invalid commands are rejected by a result, never by Apply's error or a panic", checkRandomBytes},
		{"queries-beside-apply", "a query during Apply never sees a half-executed command, and sees every command applied before it", checkQueriesBesideApply},
		{"queries-change-nothing", "a query changes nothing", checkQueriesChangeNothing},
		{"snapshot-beside-apply", "a snapshot holds the state at its capture, whatever is applied afterwards", checkSnapshotBesideApply},
		{"snapshot-changes-nothing", "taking a snapshot changes nothing, whether or not it is written", checkSnapshotChangesNothing},
		{"snapshot-write-fails", "WriteTo returns an error if its writer fails, and the machine still works", checkSnapshotWriteFails},
		{"restore-replaces", "Restore replaces the whole state and reads to the end", checkRestoreReplaces},
		{"restore-read-fails", "Restore returns an error if its reader fails", checkRestoreReadFails},
		{"digest", "Digest changes when the state changes, and only then", checkDigest},
		{"ticks", "ticks are deterministic, and nothing stays due after a tick", checkTicks},
		{"outputs", "events and later answers have their capabilities, and an answer goes to a waiting command, once", checkOutputs},
		{"waiting-calls", "a snapshot holds the calls that wait", checkWaitingCalls},
		{"late-give-ups", "the notice that a call is given up changes nothing once the call is answered", checkLateGiveUps},
		{invariants, "the machine's invariant holds after every step of a script", checkInvariants},
		{"durable", "a durable machine that is opened again is in the state that its newest Batch.Host names", checkDurable},
		{"sql", "a database's pages hold its state, and Select only reads", checkSQL},
		{"frees-room", "FreesRoom takes any bytes and changes nothing", checkFreesRoom},
		{"quota", "equal states have equal sizes, and a command that would grow the state beyond the quota is refused and changes nothing", checkQuota},
		{"absent", "an optional method that is missing returns ErrUnsupported, and calling it does no harm", checkAbsent},
		{"close", "Close may be called during a Query and a WriteTo, and both return", checkClose},
	}
}
