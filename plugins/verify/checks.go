package verify

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
)

// A check tests one promise of the contract (see fsmtest.Check) on lists of commands.
type check struct {
	name, promise string
	// needs is the name of another check. If the other check fails, this check cannot show
	// anything.
	needs string
	// alone says that the check begins after all earlier ones have ended, and that no other runs beside it.
	alone bool
	// most is the largest length of a list. rounds is the number of lists, each from a
	// different part of the commands. A check that makes its own commands has neither.
	most, rounds int
	// prepare, if set, changes the commands of each list.
	prepare func(random *rand.Rand, list [][]byte) [][]byte
	// run returns an error if the check fails, and otherwise a detail for the report.
	run func(ctx context.Context, v *verifier, list [][]byte) (detail string, err error)
}

const (
	usualCommands  = 200
	preparedGrowth = 3 // check.prepare makes at most so many commands of one
	deterministic  = "deterministic"
	randomBytes    = "random-bytes"
	waitingCalls   = "waiting-calls"
	memory         = "memory"
)

// effort sets the number of commands for some of fsmtest's checks; all other checks use
// usualCommands.
var effort = map[string]struct{ most, rounds int }{
	deterministic:           {CommandsMax, 1},
	"batches":               {3000, 1},
	randomBytes:             {1000, 1},
	"snapshot-beside-apply": {3000, 3},
	"restore-replaces":      {3000, 3},
	"outputs":               {3000, 1},
	waitingCalls:            {3000, 1},
	"late-give-ups":         {1000, 1},
	"sizes":                 {4, 1}, // the check makes a large command from each command
}

// These checks work even if the machine gives different answers to the same commands. All
// other checks need a deterministic machine.
var independent = []string{"open", "close", deterministic}

// all returns all checks: those of fsmtest, and those that need processes.
func all() []check {
	var list []check
	for _, c := range fsmtest.Checks() {
		x := check{name: c.Name, promise: c.Promise, needs: deterministic, most: usualCommands, rounds: 1}
		if slices.Contains(independent, c.Name) {
			x.needs = ""
		}
		if e, ok := effort[c.Name]; ok {
			x.most, x.rounds = e.most, e.rounds
		}
		if x.name == randomBytes {
			// Add the random bytes to the list of commands. If fsmtest generated the bytes,
			// shrink could not shorten the list.
			c, x.prepare = contract(deterministic), garbled
		}
		x.run = func(ctx context.Context, v *verifier, list [][]byte) (string, error) {
			return "", c.Run(ctx, v.processes.alternating(), v.options(list))
		}
		if x.name == invariants {
			x.most, x.rounds, x.run = 0, 0, checkInvariants
		}
		list = append(list, x)
	}
	return append(list,
		check{
			name: "clock", promise: "the result of a command does not depend on when it is executed",
			needs: deterministic, most: 50_000, rounds: 1, run: checkClock,
			alone: true, // its commands must be executed within a second
		},
		check{
			name: "crash", promise: "a machine that is killed during a batch recovers from snapshot and log, with the same answers",
			needs: "snapshot-beside-apply", most: 10_000, rounds: 1, run: checkCrash,
		},
		check{
			name: unusualValues, promise: "multi-byte text, other spellings of a time, null and large numbers do no harm, and survive a snapshot",
			needs: "snapshot-beside-apply", most: 500, rounds: 1, prepare: withVariants, run: checkUnusualValues,
			alone: true, // it guards the memory of every new process
		},
		check{
			name: rejections, promise: "a rejected command changes nothing",
			needs: unusualValues, most: 100, rounds: 1, prepare: withRepeats, run: checkRejections,
			alone: true, // it sends unusual values without that guard
		},
		check{
			name: droppedErrors, promise: "an error in a result reaches the caller",
			needs: deterministic, most: usualCommands, rounds: 1, prepare: withRepeats, run: checkDroppedErrors,
			alone: true, // it hears the processes of earlier checks
		},
		check{
			name: memory, promise: "memory use grows only with the state, not with the number of commands",
			most: CommandsMax, rounds: 1, run: checkMemory,
		},
		check{
			name: upgrade, promise: "the machine takes over any state of the old version, loses no field, and keeps its invariant",
			needs: deterministic, run: checkUpgrade,
			alone: true, // its scripts use all processors
		},
		check{
			name: upgradeAnswers, promise: "after an upgrade, the machine answers as the old version would",
			needs: upgrade, run: checkUpgradeAnswers, alone: true,
		})
}

// contract returns a check of fsmtest by its name.
func contract(name string) fsmtest.Check {
	for _, c := range fsmtest.Checks() {
		if c.Name == name {
			return c
		}
	}
	panic("fsmtest has no check " + name)
}

// garbled adds two invalid commands after each command: a modified copy and random
// bytes.
func garbled(random *rand.Rand, list [][]byte) [][]byte {
	var all [][]byte
	for _, c := range list {
		all = append(all, c, fsmtest.Mutated(random, c), fsmtest.RandomBytes(random, randomBytesMax))
	}
	return all
}

// Checks returns the names of all checks, in the order of the report.
func Checks() []string {
	var names []string
	for _, c := range all() {
		names = append(names, c.name)
	}
	return names
}

func chosen(only []string, upgrades bool) ([]check, error) {
	for _, name := range only {
		if !slices.Contains(Checks(), name) {
			return nil, fmt.Errorf("unknown check %q; expected one of: %s", name, strings.Join(Checks(), ", "))
		}
		if strings.HasPrefix(name, upgrade) && !upgrades {
			return nil, fmt.Errorf("the check %s needs the old version: add --from", name)
		}
	}
	return slices.DeleteFunc(all(), func(c check) bool {
		return len(only) > 0 && !slices.Contains(only, c.name) || strings.HasPrefix(c.name, upgrade) && !upgrades
	}), nil
}

// options makes a check of fsmtest use exactly this list of commands.
func (v *verifier) options(list [][]byte) fsmtest.Options {
	return fsmtest.Options{Corpus: list, Commands: -1, Queries: v.queries, Seed: v.o.Seed, SnapshotsDiffer: v.unequal}
}

// lists returns the lists of commands for a check: first the corpus, if there is one,
// then parts of all commands.
func (v *verifier) lists(c check) [][][]byte {
	if c.most == 0 {
		return [][][]byte{nil}
	}
	random := rand.New(rand.NewPCG(v.o.Seed, 0))
	var lists [][][]byte
	if n := len(v.o.Corpus); n > 0 {
		lists = append(lists, v.commands[:min(n, c.most)])
	}
	if len(v.commands) > len(v.o.Corpus) {
		n, from := min(c.most, len(v.commands)), 0
		for range c.rounds {
			lists = append(lists, v.commands[from:from+n])
			// With another length, snapshots are taken at other places in the batches.
			n -= random.IntN(n/3 + 1)
			from = random.IntN(len(v.commands) - n + 1)
		}
	}
	if c.prepare != nil {
		for i := range lists {
			lists[i] = c.prepare(random, lists[i])
		}
		if n := len(v.o.Corpus); n > 0 { // it may be a saved failure, which added commands could hide
			lists = slices.Insert(lists, 0, v.commands[:min(n, preparedGrowth*c.most)])
		}
	}
	return lists
}

// checkCrash compares a machine that is killed with a machine that is not.
func checkCrash(ctx context.Context, v *verifier, list [][]byte) (string, error) {
	var reference *recorder
	factory := func(ctx context.Context) (fsm.Machine, error) {
		if reference != nil {
			return v.processes.revive(ctx, reference, len(list), v.o.Seed)
		}
		m, err := v.processes.start(ctx, placeA)
		reference = &recorder{Machine: m, results: map[string][]fsm.Result{}}
		return reference, err
	}
	return "", contract(deterministic).Run(ctx, factory, v.options(list))
}
