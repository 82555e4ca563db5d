package verify

import (
	"bytes"
	"fmt"
	"os"
	"runtime"
	"slices"
	"testing"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/base/files/shorttemp"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/internal/testkit/planted"
	"github.com/diarchy/diarchy/internal/testkit/planted/served"
	"github.com/diarchy/diarchy/plugins"
)

// shows maps each thing that a process can observe to the aspect that changes it.
var shows = map[string]cause{
	"clock": theClock, "local time": timeZone, "language": locale, "user": environment, "REGION": environment, "processors": processors,
	"directory": directory, "host": hostName, "network": network, "file": files,
}

// If two processes differ in one aspect, they must observe a difference in that aspect
// and in no other.
func TestAspectsAreIndependent(t *testing.T) {
	spec, err := plugins.Self("p")
	if err != nil {
		t.Fatal(err)
	}
	spec.Env = served.Env(planted.Surroundings)
	dir, err := shorttemp.Mkdir("ps")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	p, err := newProcesses(Options{Plugin: spec, RunDir: dir}, []string{"REGION"})
	if err != nil {
		t.Fatal(err)
	}
	defer p.close()
	p.settle(t.Context(), nil)
	for _, a := range p.alike {
		t.Logf("not tried: %s", a)
	}
	// Only the systems that move clocks also hide processors. The others just set GOMAXPROCS.
	seen := map[string]bool{"processors": runtime.NumCPU() == 1 || !movesClocks}
	for i := nothing; i < len(p.aspects); i++ {
		p.only = &experiment{i}
		one, other := lookAround(t, p, placeA), lookAround(t, p, placeB)
		for j, what := range planted.Around() {
			differs := !bytes.Equal(one[j].Value, other[j].Value)
			if differs && (i == nothing || p.aspects[i].cause != shows[what]) {
				t.Errorf("aspect %d changes %s: %s and %s", i, what, one[j].Value, other[j].Value)
			}
			seen[what] = seen[what] || differs
		}
	}
	for _, what := range planted.Around() {
		if !seen[what] && slices.ContainsFunc(p.aspects, func(a aspect) bool { return a.cause == shows[what] }) {
			t.Errorf("%s is the same in all processes", what)
		}
	}
}

// lookAround starts a process at the given place, and returns the values that it observes, in the
// order of planted.Around.
func lookAround(t *testing.T, p *processes, where place) (results []fsm.Result) {
	t.Helper()
	m, err := p.startOpened(t.Context(), where)
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()
	var commands [][]byte
	for _, what := range planted.Around() {
		commands = append(commands, fmt.Appendf(nil, "where key %s", what))
	}
	err = feed(t.Context(), m, commands, func(r []fsm.Result) error {
		results = script.Copied(r)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return results
}
