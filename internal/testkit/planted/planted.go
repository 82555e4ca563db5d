// Package planted has state machines that must not be replicated. Each of them has one typical
// fault, except the machine Surroundings, which has many. The package also has a correct machine.
// Tests use these machines to check the code that must find such faults. Apart from the faults,
// all machines but the barriers (barrier.go) are the same. So a test can run one faulty replica in a
// group with correct replicas.
//
//	planted.New("clock")     // the machine
//	planted.Command(random)  // a random command of a workload
//
// The workload reveals every fault, except "panics" and those of Surroundings and the barriers.
//
// Read machine.go first, which lists the commands. Package served is for tests that run a
// machine in its own process.
package planted

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/diarchy/diarchy/fsm"
)

const (
	// Sound is the name of the machine without a fault.
	Sound = "sound"
	// Surroundings is the name of a machine with many faults. For each fault there is a
	// command that reveals it.
	Surroundings = "surroundings"
	// Barrier is the name of a correct machine with events and callers. It has its own commands, and so have
	// the faulty machines whose names begin with this one.
	Barrier = "barrier"
)

// faults has a description of each machine's fault, by the machine's name.
var faults = map[string]string{
	Sound:      "nothing",
	"clock":    "'stamp' reads the clock instead of the command's time",
	"maporder": "'keys' answers in the order of a map",
	"random":   "'draw' draws its number from the process's randomness",
	"forgets":  "a snapshot leaves out how many writes there were",
	"leaks":    "a restore leaves the keys that were there before",
	"panics":   "'put KEY' without a value panics",
	"grows":    "every write keeps a copy of the whole state, for an undo that nobody calls",

	"expires":    "'where' answers whether the clock is more than a minute after the command",
	"leftover":   "'where' answers how often it was asked, counted in a file that the next process finds",
	"outlives":   "'where' answers how often it was asked, counted outside of the machine and its snapshots",
	Surroundings: "'where KEY WHAT' answers by what is around the process: one of Around",

	Barrier:           "nothing",
	"barrier-events":  "'open' emits its events in the order of a map",
	"barrier-notices": "a caller's end emits events in the order of a map",
	"barrier-forgets": "a snapshot leaves out the waiting calls",
	"barrier-silent":  "it emits events without that capability",
}

// Names returns the machines' names, sorted.
func Names() []string { return slices.Sorted(maps.Keys(faults)) }

// New returns the machine with the given name, which must be Slow, Overdue, SoundFile, DamagedFile or one of Names.
func New(name string) fsm.Machine {
	if name == Slow {
		return slow{}
	}
	if name == Overdue {
		return overdue{}
	}
	if name == SoundFile || name == DamagedFile {
		return checked{damaged: name == DamagedFile}
	}
	if _, ok := faults[name]; !ok {
		panic(fmt.Sprintf("planted: no machine %q; there are %v", name, Names()))
	}
	if strings.HasPrefix(name, Barrier) {
		return newBarrier(name)
	}
	return &machine{fault: name, state: emptyState()}
}

// keyCount is the number of keys. It limits the size of the state, however long the
// workload is.
const keyCount = 24

// Command returns a random valid command. Every kind of command is frequent.
func Command(r *rand.Rand) []byte {
	key := randomKey(r)
	switch r.IntN(11) {
	case 0:
		return fmt.Appendf(nil, "stamp %s", key)
	case 1:
		return fmt.Appendf(nil, "draw %s", key)
	case 2:
		return []byte("keys")
	case 3:
		return []byte("writes")
	case 4:
		return fmt.Appendf(nil, "delete %s", key)
	case 5:
		return fmt.Appendf(nil, "where %s", key)
	default:
		return fmt.Appendf(nil, "put %s value%d", key, r.IntN(1000))
	}
}

func randomKey(r *rand.Rand) []byte { return fmt.Appendf(nil, "key%d", r.IntN(keyCount)) }
