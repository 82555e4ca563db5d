//go:build unix

package chaos

//test:norace its tests start processes, which the race detector does not watch

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/internal/base/files/filehash"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/testkit/program"
)

var (
	long    = flag.Bool("long", false, "run the scenarios at full length")
	times   = flag.Int("times", 0, "how often the scenarios with several rounds inject their fault (0: each scenario's own number)")
	engines = flag.String("engine", "vsr,raft", "the engines to run on")
	seed    = flag.Uint64("seed", uint64(time.Now().UnixNano()), "seed of the random numbers")
	keep    = flag.Bool("keep", false, "keep the nodes' files even if no test fails")
	nodeLog = flag.String("nodelog", "info", "the nodes' log level")
)

// binary is the path of the diarchy program. The tests run it as a node and as a plugin.
// binarySum is its SHA-256 checksum, for the plugin blocks of the nodes' configuration.
var binary, binarySum string

func TestMain(m *testing.M) {
	flag.Parse()
	if f := flag.Lookup("test.parallel"); f.Value.String() == f.DefValue {
		_ = f.Value.Set("4") // four tests in parallel, because they mostly wait for processes
	}
	os.Exit(run(m))
}

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "diarchy-chaos-")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	binary = filepath.Join(dir, "diarchy")
	if err := program.Diarchy(binary); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	if binarySum, err = filehash.SHA256(binary); err != nil {
		panic(err)
	}
	return m.Run()
}

// onEngines runs a scenario for each engine.
func onEngines(t *testing.T, scenario func(t *testing.T, engine string)) {
	t.Parallel()
	for _, e := range strings.Split(*engines, ",") {
		t.Run(e, func(t *testing.T) {
			t.Parallel()
			scenario(t, e)
		})
	}
}

// onVSRFirst runs a scenario only for VSR, unless the flag -long is set.
func onVSRFirst(t *testing.T, scenario func(t *testing.T, engine string)) {
	onEngines(t, func(t *testing.T, engine string) {
		if engine != "vsr" && !*long {
			t.Skip("this engine runs the scenario only with -long")
		}
		scenario(t, engine)
	})
}

// onlyLong skips a test unless the flag -long is set. `make procedures` runs these tests,
// which follow the procedures in docs/operating.
func onlyLong(t *testing.T) {
	if !*long {
		t.Skip("at full length only (-long)")
	}
}

// onVSR runs a scenario only for VSR.
func onVSR(t *testing.T, scenario func(t *testing.T, engine string)) {
	t.Parallel()
	if !slices.Contains(strings.Split(*engines, ","), "vsr") {
		t.Skip("this scenario needs engine vsr, which -engine excludes")
	}
	t.Run("vsr", func(t *testing.T) { scenario(t, "vsr") })
}

// The function "either" returns its second argument if the flag -long is set, and otherwise
// its first.
func either[T any](short, full T) T {
	if *long {
		return full
	}
	return short
}

// newRand returns a random number generator and logs its seed.
func newRand(t *testing.T) *rand.Rand {
	t.Helper()
	t.Logf("the random numbers come from -seed %d", *seed)
	return rand.New(rand.NewPCG(*seed, uint64(len(t.Name()))))
}

// rounds returns how often a fault is injected.
func rounds(short, full int) int {
	if *times > 0 {
		return *times
	}
	return either(short, full)
}

// keptDir returns a new directory. It is removed at the end of the test, unless the test has
// failed or the flag -keep is set.
func keptDir(t *testing.T) string {
	t.Helper()
	dir, err := shorttemp.Mkdir("dch")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() || *keep {
			t.Logf("the nodes' files are left in %s", dir)
			return
		}
		_ = os.RemoveAll(dir)
	})
	return dir
}
