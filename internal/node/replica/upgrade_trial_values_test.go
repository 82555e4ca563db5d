package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
)

const stepTakes, stepTakesInPlace, invariantTakes = 17 * time.Second, 11 * time.Second, 3 * time.Second

// A wallet is a database with one value, which each command raises. The words in its version say what it is like. Only
// "first" and "mended" have no new step.
type wallet struct {
	fsm.Base
	*wallets
	version string
	balance int
}

// wallets is shared by all machines of a test.
type wallets struct {
	dumps     atomic.Int64 // for a trial
	passFiles bool
	noFirst   atomic.Bool // the version "first" does not start
	running   atomic.Int64
	inItsStep func()
}

func (m *wallet) is(word string) bool { return strings.Contains(m.version, word) }

func (m *wallet) steps() int {
	if m.is("first") || m.is("mended") {
		return 1
	}
	return 2
}

func (m *wallet) Open(context.Context) (fsm.Opened, error) {
	var takeOver fsm.TakeOver
	if m.passFiles {
		takeOver = func(_ context.Context, r fsm.TakeOverRequest) (bool, error) {
			if r.Step == fsm.PrepareTakeOver {
				time.Sleep(stepTakesInPlace)
			}
			return true, nil
		}
	}
	return fsm.Opened{
		TakeOver: takeOver, Name: "wallet", Version: m.version,
		Capabilities: fsm.Capabilities{SQL: true, Durable: m.passFiles, KeepsValues: !m.is("released")},
		Select: func(context.Context, fsm.Statement) (fsm.Selection, error) {
			return fsm.Selection{Rows: []json.RawMessage{fmt.Appendf(nil, "[%d]", m.steps())}}, nil
		},
		Invariant: func(_ context.Context, last fsm.Step) error {
			if last.Entry.Index == 0 {
				time.Sleep(invariantTakes)
			}
			return nil
		},
	}, nil
}

func (m *wallet) Close() error {
	m.running.Add(-1)
	return nil
}

func (m *wallet) Apply(_ context.Context, b fsm.Batch, results []fsm.Result) error {
	for i := range b.Entries {
		m.balance++
		results[i].Value = num(uint64(m.balance))
	}
	return nil
}

const walletRows = `{"sqlite":1,"tables":{"accounts":{"columns":["id","balance"],"rows":[[1,%d]]}},"steps":%d}`

func (m *wallet) Snapshot(ctx context.Context) (fsm.Snapshot, error) {
	if fsm.WantsPages(ctx) {
		return textSnapshot{text: fmt.Sprint("pages ", m.balance, m.steps())}, nil
	}
	m.dumps.Add(1)
	return textSnapshot{text: fmt.Sprintf(walletRows, m.balance, m.steps())}, nil
}

func (m *wallet) Restore(_ context.Context, _ fsm.SnapshotInfo, r io.Reader) error {
	b, err := io.ReadAll(r)
	var done int
	if _, noPages := fmt.Sscanf(string(b), "pages %d %d", &m.balance, &done); noPages != nil && err == nil {
		if _, err = fmt.Sscanf(string(b), walletRows, &m.balance, &done); m.is("unloadable") && done == m.steps() {
			err = errors.New("malformed JSON")
		}
	}
	if err != nil || done == m.steps() {
		return err
	}
	m.inItsStep()
	if time.Sleep(stepTakes); m.is("forgetful") {
		m.balance = 0
	}
	return nil
}

func withWallet(t *testing.T, test func(*testing.T, *rig, *wallets)) {
	synctest.Test(t, func(t *testing.T) {
		all := &wallets{inItsStep: func() {}}
		version := func(name string) (fsm.Factory, error) {
			return func(context.Context) (fsm.Machine, error) {
				if name == "first" && all.noFirst.Load() {
					return nil, errors.New("its key was removed")
				}
				all.running.Add(1)
				return &wallet{wallets: all, version: name}, nil
			}, nil
		}
		r := newRig(t, func(r *rig) {
			r.cfg.Machines = version
			r.cfg.Machine, _ = version("first")
		})
		r.mustAdd(1, service.Session{})
		test(t, r, all)
	})
}

func TestTrialChecksNewSteps(t *testing.T) {
	const lost = "accounts.balance (1 of 1 values)"
	for _, c := range []struct {
		version, drop, fault, warning string
		noFirst                       bool
	}{
		{version: "careful"},
		{version: "forgetful", fault: lost},
		{version: "forgetful", fault: lost, noFirst: true},
		{version: "forgetful", drop: "balance"},
		{version: "forgetful, released", warning: lost},
		{version: "unloadable", fault: "malformed JSON"},
		{version: "unloadable, released", drop: "*", fault: "malformed JSON"},
	} {
		withWallet(t, func(t *testing.T, r *rig, all *wallets) {
			all.noFirst.Store(c.noFirst)
			trial := Trial{Machine: c.version, CompareFields: true, UpgradeOptions: service.UpgradeOptions{DropFields: strings.Fields(c.drop)}}
			for _, trial.DryRun = range []bool{true, false} {
				_, rep, err := trial.Run(t.Context(), r.g)
				has := func(lines []string, want string) bool {
					return (len(lines) > 0) == (want != "") && strings.Contains(fmt.Sprint(lines), want)
				}
				refused := c.fault != "" && !trial.DryRun
				if errors.Is(err, engine.ErrInvalid) != refused || err != nil && !refused || !has(rep.Faults, c.fault) || !has(rep.Warnings, c.warning) {
					t.Errorf("%+v, dry run %t: %+v, %v", c, trial.DryRun, rep, err)
				}
				if loads := !strings.Contains(c.version, "unloadable"); rep.NewSteps != 1 || rep.Reloaded != loads || rep.FieldsCompared != loads {
					t.Errorf("%+v, dry run %t: %+v", c, trial.DryRun, rep)
				}
				if n := all.running.Load(); n != 1 {
					t.Errorf("%+v: %d machines run", c, n)
				}
			}
		})
	}
}

func TestTrialWithoutNewStepsReadsNoRows(t *testing.T) {
	withWallet(t, func(t *testing.T, r *rig, all *wallets) {
		_, rep, err := Trial{Machine: "mended", CompareFields: true}.Run(t.Context(), r.g)
		if err != nil || rep.NewSteps != 0 || rep.Reloaded || all.dumps.Load() != 0 {
			t.Errorf("%+v, %v, after %d dumps", rep, err, all.dumps.Load())
		}
	})
}

func TestDryRunShowsItsStageAndTellsThePause(t *testing.T) {
	withWallet(t, func(t *testing.T, r *rig, all *wallets) {
		all.inItsStep = func() {
			if s := r.g.Status().Machine.Trial; s == nil || s.Machine != "careful" || s.Stage != "running its migrations" {
				t.Errorf("in the step: %+v", s)
			}
			r.mustAdd(1, service.Session{}) // commands go on
		}
		_, rep, err := Trial{Machine: "careful", CompareFields: true, UpgradeOptions: service.UpgradeOptions{DryRun: true}}.Run(t.Context(), r.g)
		if want := (service.UpgradePause{Steps: stepTakes, Invariant: invariantTakes}); err != nil || *rep.Pause != want {
			t.Errorf("%+v, %v", rep.Pause, err)
		}
		if s := r.g.Status().Machine.Trial; s != nil {
			t.Errorf("afterwards: %+v", s)
		}
	})
}

func TestPauseOfATakeoverHasOnlyItsSteps(t *testing.T) {
	withWallet(t, func(t *testing.T, r *rig, all *wallets) {
		r.close()
		all.passFiles = true
		r.open()
		r.mustAdd(1, service.Session{})
		for version, want := range map[string]service.UpgradePause{"mended": {}, "careful": {Steps: stepTakesInPlace, Invariant: invariantTakes}} {
			_, rep, err := Trial{Machine: version, CompareFields: true, UpgradeOptions: service.UpgradeOptions{DryRun: true}}.Run(t.Context(), r.g)
			if err != nil || *rep.Pause != want {
				t.Errorf("%s: %+v, %v", version, rep, err)
			}
		}
	})
}
