package fsmtest

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/diarchy/diarchy/fsm"
)

var sampleOptions = Options{Command: sampleCommand, Queries: sampleQueries, Timeout: 20 * time.Second}

// planted lists, for each check, the faults of the machine "sample" that the check must
// find.
var planted = map[string][]string{
	"open":                     {"name-differs", "host-from-nowhere", "close-fails"},
	"deterministic":            {"map-order", "random", "digest-random"},
	"batches":                  {"time-of-batch", "place-in-batch", "counts-batches"},
	"keeps-no-data":            {"keeps-data", "result-is-data"},
	"results-stand":            {"result-reused", "answer-reused"},
	"sizes":                    {"nil-is-not-empty", "fails-on-garbage"},
	"random-bytes":             {"panics", "fails-on-garbage"},
	"queries-beside-apply":     {"torn", "query-lags"},
	"queries-change-nothing":   {"query-writes", "query-sweeps", "query-cached"},
	"snapshot-beside-apply":    {"captures-late", "write-locks", "forgets"},
	"snapshot-changes-nothing": {"snapshot-writes"},
	"snapshot-write-fails":     {"write-swallows"},
	"restore-replaces":         {"leaks", "forgets", "restore-stops", "write-miscounts"},
	"restore-read-fails":       {"restore-swallows"},
	"digest":                   {"digest-constant", "digest-random"},
	"ticks":                    {"due-for-ever", "forgets-deadlines"},
	"durable":                  {"not-stored", "host-not-stored", "restore-not-stored"},
	"frees-room":               {"frees-room-writes", "frees-room-panics"},
	"quota":                    {"quota-ignored", "quota-refuses-all", "quota-writes-first", "size-not-restored"},
	"absent":                   {"restore-absent"},
	"close":                    {"query-after-close", "write-hangs-on-close"},
}

// plantedInLock is like planted, for the machine "lock".
var plantedInLock = map[string][]string{
	"deterministic": {"released-random", "ended-random"},
	"results-stand": {"event-reused"},
	"ticks":         {"tick-random"},
	"outputs":       slices.Sorted(maps.Keys(mistakes)),
	"waiting-calls": {"forgets-calls"},
	"late-give-ups": {"takes-back", "takes-back-silently", "ignores-kind"},
}

func TestFaultsOfOutputsAreFound(t *testing.T) {
	for _, c := range Checks() {
		for _, fault := range plantedInLock[c.Name] {
			err := c.Run(t.Context(), InProcess(func() fsm.Machine { return newLock(fault) }), Options{})
			if err == nil || errors.Is(err, ErrNotApplicable) || !strings.Contains(err.Error(), mistakes[fault]) {
				t.Errorf("%s does not find %s: %v", c.Name, fault, err)
			}
			t.Logf("%s: %v", fault, err)
		}
	}
}

func TestLateGiveUpsMayBeNoted(t *testing.T) {
	check := Checks()[slices.IndexFunc(Checks(), func(c Check) bool { return c.Name == "late-give-ups" })]
	notes := map[string]func(fsm.Notice) uint64{
		"count":  func(fsm.Notice) uint64 { return 1 },
		"kind":   func(n fsm.Notice) uint64 { return uint64(n.Kind) },
		"caller": func(n fsm.Notice) uint64 { return n.Caller },
		"call":   func(n fsm.Notice) uint64 { return n.Call },
	}
	for _, c := range []struct {
		note, fault string
		want        string // in the error
	}{
		{"count", "", ""},
		{"kind", "", ""},
		{"caller", "", ""},
		{"call", "", "records even"},
		{"count", "ignores-kind", "crosses an answer"},
		{"caller", "takes-back", "crosses an answer"},
	} {
		err := check.Run(t.Context(), InProcess(func() fsm.Machine {
			m := newLock(c.fault)
			m.note = notes[c.note]
			return m
		}), Options{})
		failed := err != nil && !errors.Is(err, ErrNotApplicable)
		if failed != (c.fault != "") || (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestCorrectLockPasses_extended(t *testing.T) {
	for seed := range uint64(3) {
		Run(t, InProcess(func() fsm.Machine { return newLock("") }), Options{Seed: seed + 1, LargeBytes: 100})
	}
}

// fsm.Typed unlocks between the timers and the command, so a query can see that state.
func TestQueryMaySeeFiredTimers(t *testing.T) {
	r := &rig{ctx: t.Context(), factory: InProcess(func() fsm.Machine { return newLock("") }), o: Options{}.withDefaults(), disk: t.TempDir()}
	h, err := r.record(r.entries(&subject{time: firstTime}, slices.Repeat([][]byte{[]byte("acquire"), nil, nil, nil, nil, nil, nil, nil}, 50)))
	if err != nil {
		t.Fatal(err)
	}
	for n, row := range h.fired {
		if same(row[0], h.answers[n][0], false) != nil && same(row[0], h.answers[n+1][0], false) != nil && h.allows(0, row[0], n, n+1) == nil {
			return
		}
	}
	t.Error("no state between timers and their command is allowed")
}

func TestPlantedFaultsAreFound(t *testing.T) {
	for _, c := range Checks() {
		faults := planted[c.Name]
		if len(faults)+len(plantedInLock[c.Name])+len(plantedInDatabase[c.Name]) == 0 && c.Name != invariants { // that has a test of its own
			t.Errorf("no planted fault tests check %s", c.Name)
		}
		for _, fault := range faults {
			t.Run(c.Name+"/"+fault, func(t *testing.T) {
				o := sampleOptions
				if strings.HasPrefix(fault, "write-") {
					o.Timeout = time.Second // the fault makes WriteTo hang
				}
				err := runSample(t, c, fault, o)
				if err == nil || errors.Is(err, ErrNotApplicable) {
					t.Fatalf("the fault was not found: %v", err)
				}
				t.Logf("%.300s", err)
			})
		}
	}
}

func TestCorrectMachinePasses(t *testing.T) {
	for _, c := range Checks() {
		t.Run(c.Name, func(t *testing.T) {
			if err := runSample(t, c, "", sampleOptions); err != nil && (planted[c.Name] != nil || !errors.Is(err, ErrNotApplicable)) {
				t.Error(err)
			}
		})
	}
}

// runSample runs a check on sample machines. For the check named "durable", the machines are
// durable.
func runSample(t *testing.T, c Check, fault string, o Options) error {
	factory := InProcess(func() fsm.Machine {
		if c.Name == "quota" {
			return &lastCommand{fault: fault}
		}
		s := newSample(fault)
		s.durable = c.Name == "durable"
		return s
	})
	return c.Run(t.Context(), factory, o)
}

// bare has only the method that every machine needs.
type bare struct {
	fsm.Base
	n byte
}

func (b *bare) Apply(_ context.Context, batch fsm.Batch, results []fsm.Result) error {
	for i := range batch.Entries {
		b.n++
		results[i] = fsm.Result{Value: []byte{b.n}}
	}
	return nil
}

func TestMachineWithOnlyApply(t *testing.T) {
	applicable := map[string]bool{}
	for _, c := range Checks() {
		err := c.Run(t.Context(), InProcess(func() fsm.Machine { return &bare{} }), Options{})
		if err != nil && !errors.Is(err, ErrNotApplicable) {
			t.Errorf("%s: %v", c.Name, err)
		}
		applicable[c.Name] = err == nil
	}
	for name, want := range map[string]bool{
		"deterministic": true, "batches": true, "absent": true, "close": true,
		"queries-beside-apply": false, "snapshot-beside-apply": false, "ticks": false, "durable": false, "digest": false,
	} {
		if applicable[name] != want {
			t.Errorf("check %s applied: %v, want %v", name, applicable[name], want)
		}
	}
}

func TestFactoryThatFails(t *testing.T) {
	wrong := errors.New("no machine today")
	for _, c := range Checks() {
		if err := c.Run(t.Context(), func(context.Context) (fsm.Machine, error) { return nil, wrong }, Options{}); !errors.Is(err, wrong) {
			t.Errorf("%s: %v, want the factory's error", c.Name, err)
		}
		if err := c.Run(t.Context(), func(context.Context) (fsm.Machine, error) { return nil, nil }, Options{}); err == nil {
			t.Errorf("%s: passed, but the factory returns no machine", c.Name)
		}
	}
}

// TestRun calls the suite as the author of a machine does.
func TestRun(t *testing.T) {
	Run(t, InProcess(func() fsm.Machine { return newSample("") }), sampleOptions)
}

// Shrinking and a short corpus give a check fewer commands than it has parts.
func TestFewCommandsFailNoCorrectMachine(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	o := Options{Commands: -1, Queries: sampleQueries, LargeBytes: 100}
	for n := range 5 {
		for _, c := range Checks() {
			ofLock := Options{Commands: -1, Corpus: slices.Repeat([][]byte{[]byte("acquire")}, n), LargeBytes: 100}
			for _, err := range []error{runSample(t, c, "", o), c.Run(t.Context(), InProcess(func() fsm.Machine { return newLock("") }), ofLock)} {
				if err != nil && !errors.Is(err, ErrNotApplicable) {
					t.Errorf("%s with %d commands: %v", c.Name, n, err)
				}
			}
		}
		o.Corpus = append(o.Corpus, sampleCommand(random))
	}
}

func TestFaultOfACheckIsNoFailure(t *testing.T) {
	err := runSample(t, Check{run: func(*rig) error { panic("a slip") }}, "", sampleOptions)
	if _, failed := errors.AsType[*Failure](err); failed || !errors.Is(err, ErrNoVerdict) {
		t.Error(err)
	}
}
