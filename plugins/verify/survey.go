package verify

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/fsm/fsmtest"
	"github.com/diarchy/diarchy/internal/machine/script"
	"github.com/diarchy/diarchy/plugins"
)

const (
	// surveyBatch is the number of commands in a batch.
	surveyBatch = 64
	// applyTimeout is the time limit for a batch.
	applyTimeout = 30 * time.Second
	// randomBytesMax is the largest size of random commands and queries.
	randomBytesMax = 64
	// refusalsKept is the largest number of different application errors that are
	// counted.
	refusalsKept = 100
	// threwText begins the application error of a command that a machine on SQLite has rolled back after an exception.
	threwText = "the command has failed and had no effect"
)

// startFirst runs the machine for the first time, and finds out its name.
func (v *verifier) startFirst(ctx context.Context) (openedMachine, error) {
	m, err := v.processes.startOpened(ctx, plain)
	if e, ok := errors.AsType[*plugins.Error](err); ok {
		return m, fmt.Errorf("%w; %w", e.Err, fsmtest.ErrNoVerdict) // the cause first, and not the path of a temporary file
	} else if err != nil {
		return m, err
	}
	v.opened = m.opened
	v.report = Report{Name: m.opened.Name, Version: m.opened.Version, SHA256: v.processes.sha256, Seed: v.o.Seed}
	return m, nil
}

// prepare generates the commands, and finds out what can differ between the processes. The first machine must still run.
func (v *verifier) prepare(ctx context.Context) error {
	if v.script != nil {
		v.report.Source = "a script"
		return nil
	}
	if err := v.draw(ctx, v.opened); err != nil {
		return err
	}
	if v.opened.Capabilities.SQL {
		v.processes.aspects = slices.Insert(v.processes.aspects, 0, reversedRows())
	}
	v.processes.settle(ctx, v.commands[:min(len(v.commands), usualCommands)])
	v.report.Differed, v.report.Alike = v.processes.differed(), v.processes.alike
	v.report.Doubts = v.doubts()
	return nil
}

// survey measures how many of the commands the first machine accepts, and how fast.
func (v *verifier) survey(ctx context.Context, m openedMachine) (err error) {
	if v.script != nil {
		return nil
	}
	v.measure(ctx, m)
	v.unequal, err = writesUnequal(ctx, m)
	if err != nil && !errors.Is(err, fsm.ErrLost) && !errors.Is(err, fsm.ErrUnsavable) { // the checks find the command that causes these
		return err
	}
	v.unsent = v.commandNames(ctx, m)
	v.unsent.strike(v.commands)
	return nil
}

// farTimerYears returns in how many years a timer is due, if that is about as many as have passed
// since 1970. Otherwise it returns 0.
func farTimerYears(due int64) int {
	const year = 36525 * day / 100
	span := due/int64(time.Second) - commandsFrom
	if span < commandsFrom-year || span > commandsFrom+year {
		return 0
	}
	return int((span + year/2) / year)
}

// draw generates the commands and queries.
func (v *verifier) draw(ctx context.Context, opened fsm.Opened) (err error) {
	random := rand.New(rand.NewPCG(v.o.Seed, 1))
	n := v.o.Commands
	switch {
	case len(v.o.Corpus) > 0:
		v.report.Source = "the corpus"
		v.commands = append(v.commands, v.o.Corpus...)
		for len(v.commands) < n {
			v.commands = append(v.commands, v.o.Corpus[random.IntN(len(v.o.Corpus))])
		}
	case opened.Commands != nil:
		v.report.Source = "the machine's own examples"
		if v.commands, err = opened.Commands(ctx, v.o.Seed, n); err != nil {
			return fmt.Errorf("ask the machine for commands: %w", err)
		}
	default:
		v.report.Source = "random bytes"
		for range n {
			v.commands = append(v.commands, fsmtest.RandomBytes(random, randomBytesMax))
		}
	}
	const queries = 8
	if opened.Queries != nil {
		if v.queries, err = opened.Queries(ctx, v.o.Seed, queries); err != nil {
			return fmt.Errorf("ask the machine for queries: %w", err)
		}
	}
	for len(v.queries) < queries {
		v.queries = append(v.queries, fsmtest.RandomBytes(random, randomBytesMax))
	}
	return nil
}

// measure counts how many commands the machine accepts, and how fast. It stops if the
// machine is lost; the checks will report the loss.
func (v *verifier) measure(ctx context.Context, m openedMachine) {
	began := time.Now()
	refusals := map[string]int{}
	_ = feed(ctx, m, v.commands, func(results []fsm.Result) error {
		for _, r := range results {
			v.report.FarTimerYears = max(v.report.FarTimerYears, farTimerYears(r.Due))
			if r.Err == "" || r.Err == fsm.Later {
				v.report.Accepted++
			} else {
				if strings.HasPrefix(r.Err, threwText) {
					if v.report.Threw++; v.report.Threw == 1 {
						v.report.FirstThrew = v.commands[v.report.Accepted+v.report.Refused]
					}
				}
				v.report.Refused++
				if refusals[r.Err] > 0 || len(refusals) < refusalsKept {
					refusals[r.Err]++
				}
			}
		}
		return nil
	})
	for words, n := range refusals {
		v.report.Refusals = append(v.report.Refusals, Refusal{words, n})
	}
	slices.SortFunc(v.report.Refusals, func(a, b Refusal) int { return cmp.Or(b.Count-a.Count, strings.Compare(a.Words, b.Words)) })
	v.report.Commands = v.report.Accepted + v.report.Refused
	v.report.PerSecond = int(float64(v.report.Commands) / time.Since(began).Seconds())
}

// feed lets a new machine execute commands in batches, and passes the results of each batch
// to the given function. The function does not get the results of ticks.
func feed(ctx context.Context, m openedMachine, commands [][]byte, after func([]fsm.Result) error) error {
	date := func(i int) time.Time { return time.Unix(commandsFrom, int64(i)*int64(time.Millisecond)) }
	return feedDated(ctx, m, date, commands, func(entries []fsm.Entry, results []fsm.Result) error {
		if len(entries) == 0 {
			return nil
		}
		return after(results)
	})
}

// feedDated is like feed, but the function "date" returns the time of each command, and the function
// "after" also gets the ticks that carry notices.
func feedDated(ctx context.Context, m openedMachine, date func(i int) time.Time, commands [][]byte, after func([]fsm.Entry, []fsm.Result) error) error {
	apply := func(b fsm.Batch) ([]fsm.Result, error) {
		results := resultsFor(b)
		if err := applyInTime(ctx, m, b, results); err != nil {
			return nil, err
		}
		return results, after(b.Entries, results)
	}
	for done := 0; done < len(commands); done += surveyBatch {
		entries := make([]fsm.Entry, min(surveyBatch, len(commands)-done))
		for i := range entries {
			entries[i] = fsm.Entry{Index: uint64(done + i + 1), Time: date(done + i).UnixNano(), Data: commands[done+i]}
		}
		if err := m.crowd.Run(entries, date(max(done-1, 0)).UnixNano(), apply); err != nil {
			return err
		}
	}
	return nil
}

// resultsFor returns room for the results of a batch. A tick has one.
func resultsFor(b fsm.Batch) []fsm.Result { return make([]fsm.Result, max(len(b.Entries), 1)) }

func applyInTime(ctx context.Context, m fsm.Machine, b fsm.Batch, results []fsm.Result) error {
	return script.Call(ctx, "Apply", applyTimeout, func(ctx context.Context) error { return m.Apply(ctx, b, results) })
}

// writesUnequal reports whether one state gives different snapshots, for example
// because the snapshots contain a map in random order.
func writesUnequal(ctx context.Context, m fsm.Machine) (bool, error) {
	first, err := snapshotOf(ctx, m)
	if err != nil {
		return false, unlessUnsupported(err)
	}
	const tries = 5
	for range tries {
		again, err := snapshotOf(ctx, m)
		if err != nil || !bytes.Equal(first, again) {
			return err == nil, err
		}
	}
	return false, nil
}

func unlessUnsupported(err error) error {
	if errors.Is(err, fsm.ErrUnsupported) {
		return nil
	}
	return err
}

// comparedStateOf returns what replicas would hash: the fingerprint, or else the snapshot.
func comparedStateOf(ctx context.Context, m openedMachine) ([]byte, error) {
	if m.opened.Capabilities.Fingerprints {
		ctx = fsm.WithFingerprint(ctx)
	}
	return snapshotOf(ctx, m)
}

func snapshotOf(ctx context.Context, m fsm.Machine) ([]byte, error) {
	s, err := m.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	defer s.Release()
	var b bytes.Buffer
	_, err = s.WriteTo(&b)
	return b.Bytes(), err
}
