package verify

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
)

// A cause is a reason why replicas differ.
type cause string

const (
	theClock    cause = "the clock"
	timeZone    cause = "the time zone"
	locale      cause = "the locale"
	environment cause = "the environment"
	directory   cause = "the working directory"
	hostName    cause = "the host's name"
	processors  cause = "the number of processors"
	network     cause = "the network"
	files       cause = "files of the host"
	chance      cause = "chance"
	floats      cause = "floating point"
	unsaved     cause = "state that no snapshot has"
	rowOrder    cause = "a statement without ORDER BY"
)

// remedies say what to do instead, unless the plugin's language has its own words.
var remedies = map[cause]string{
	theClock:    "use the time of the command's entry",
	timeZone:    "compute in UTC",
	chance:      "derive random numbers and identifiers from the command's entry, and iterate in a fixed order",
	locale:      "compare and format text independently of the locale",
	environment: "put the value into the command, or set the variable to the same value on all nodes, and here with --env",
	directory:   "keep data in the state and its snapshots, or in the directory that Open gets",
	hostName:    "put the name into the command",
	processors:  "combine the results of parallel computations in a fixed order",
	network:     "send the request before the command is proposed, and put the answer into the command",
	files:       "keep data in the state and its snapshots, or in the directory that Open gets",
	floats:      "write float64(a*b) + c instead of a*b + c, or use integers",
	unsaved:     "Snapshot must contain everything that commands change, and Restore must replace it",
	rowOrder:    "add an ORDER BY that leaves no ties wherever the order of rows shows, also for LIMIT, a first row, group_concat and INSERT … SELECT",
}

// An experiment runs processes that differ in one aspect at most. If this computer allows it
// (see varies), the clocks that the processes see do not advance.
type experiment struct{ aspect int }

const nothing = -1

// usesSecondValue reports whether a process at the given place gets the second value of
// aspect i (see surroundings.go). Only the experiment's own aspect differs between processes:
// it has the second value at placeB. In all other aspects the processes are alike. They share
// one directory, and have several processors, because a single one hides the effects of
// goroutines.
func (x experiment) usesSecondValue(i int, a aspect, where place) bool {
	if i != x.aspect {
		return a.cause == processors || a.cause == directory
	}
	return where == placeB
}

// experimentTimeout ends the search for causes if one experiment takes so long. The search as a whole has no time limit:
// the number of its experiments is bounded, and a busy computer must find the same cause as an idle one.
const experimentTimeout = 20 * time.Second

// causesOf finds out why a check fails. It lets the processes differ in one aspect at a time.
// The check fails on both lists of commands: "whole", and "list", which is its shortened
// form. The whole list shows randomness better: with the shortened list, a map may have only
// two entries, and these are mostly iterated in the same order.
func (v *verifier) causesOf(ctx context.Context, c check, list, whole [][]byte, failure error) []cause {
	switch {
	case c.name == "snapshot-beside-apply", c.name == "restore-replaces", c.name == "crash", c.name == waitingCalls:
		return []cause{unsaved} // without a snapshot, the same commands give equal answers, so the snapshot must be incomplete
	case c.name == "clock":
		return []cause{theClock}
	case c.needs != "" && c.name != randomBytes || c.name == memory:
		return nil // the report shows the check's promise, which explains enough
	}
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	defer func() { v.processes.only = nil }()
	tries := 3 // random values can be equal by chance
	fails := func(aspect int, list [][]byte) bool {
		limit := time.AfterFunc(experimentTimeout, giveUp)
		defer limit.Stop()
		v.processes.only = &experiment{aspect}
		_, err := c.run(ctx, v, list)
		return err != nil && ctx.Err() == nil && !errors.Is(err, fsmtest.ErrNoVerdict)
	}
	chances := []cause{chance, files, network}
	if !v.varies(theClock) { // the clocks run during the experiment, so they can be the cause too
		chances = []cause{chance, theClock, files, network}
	}
	if errors.Is(failure, fsm.ErrLost) { // a crash in equal surroundings needs no chance, and its error names its cause
		chances = nil
	}
	byChance := fails(nothing, whole)
	if byChance {
		tries = 12
	}
	for range tries {
		if fails(nothing, list) {
			return chances
		}
	}
	for i, a := range v.processes.aspects {
		failed := 0
		for failed < tries && fails(i, list) {
			failed++
		}
		if failed == tries {
			return []cause{a.cause}
		}
	}
	if byChance {
		return chances
	}
	return nil
}

// varies reports whether this computer can make a cause differ between processes.
func (v *verifier) varies(c cause) bool {
	return slices.ContainsFunc(v.processes.aspects, func(a aspect) bool { return a.cause == c })
}

// A Cause is a likely reason for a failed check.
type Cause struct {
	Name string `json:"name"`
	// Remedy says what to do instead.
	Remedy string `json:"remedy"`
	// Suspects lists places in the source that may have this cause.
	Suspects []Suspect `json:"suspects,omitempty"`
}

// DependsOnChance reports whether the same commands may pass the check in another run.
func (o *Outcome) DependsOnChance() bool {
	return slices.ContainsFunc(o.Causes, func(c Cause) bool { return c.Name == string(chance) })
}

// withSuspects adds the suspicious places in the source to the causes. If the source has such
// places for some causes, it returns only these causes.
func (v *verifier) withSuspects(list []cause) []Cause {
	var all, placed []Cause
	for _, c := range list {
		x := Cause{Name: string(c), Remedy: v.processes.language.remedy(c)}
		for _, s := range v.source.suspects {
			if s.Cause == x.Name {
				x.Suspects = append(x.Suspects, s)
			}
		}
		all = append(all, x)
		if len(x.Suspects) > 0 {
			placed = append(placed, x)
		}
	}
	if len(placed) > 0 {
		return placed
	}
	return all
}

// doubts returns the suspicious places in the source whose cause could not be tested, because
// this computer cannot make that cause differ between processes.
func (v *verifier) doubts() []Cause {
	list := []cause{floats}
	for _, c := range []cause{theClock, hostName, network, files} {
		if !v.varies(c) {
			list = append(list, c)
		}
	}
	return slices.DeleteFunc(v.withSuspects(list), func(c Cause) bool { return len(c.Suspects) == 0 })
}

func variablesRead(all []Suspect) []string {
	var names []string
	for _, s := range all {
		if s.variable != "" && !slices.Contains(names, s.variable) {
			names = append(names, s.variable)
		}
	}
	return names
}
