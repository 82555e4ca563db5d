package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/node/replica/internal/instance"
	"github.com/diarchy/diarchy/internal/node/replica/internal/statefile"
	"github.com/diarchy/diarchy/internal/testkit/heirloom"
	"github.com/diarchy/diarchy/storage"
	"github.com/diarchy/diarchy/storage/memfs"
)

// heirs is a replica of version 1 of package heirloom's machine. Version 2 has a migration, 3 has none more, and 4 cannot take over.
type heirs struct {
	*rig
	last uint64

	mu    sync.Mutex
	calls []string                               // such as "2 prepare"; no queries
	hooks map[string]func(context.Context) error // each is called once
}

func withHeirs(t *testing.T, test func(*testing.T, *heirs)) {
	if runtime.GOOS == "windows" {
		t.Skip("upgrades copy the state here")
	}
	synctest.Test(t, func(t *testing.T) {
		h, locks := &heirs{hooks: map[string]func(context.Context) error{}}, new(heirloom.Locks)
		version := func(n int) fsm.Factory {
			return func(context.Context) (fsm.Machine, error) {
				return heirloom.New(heirloom.Config{
					Version: n, Locks: locks, Copies: n == 4, Violate: func(what string) { t.Error(what) },
					Before: func(ctx context.Context, call string) error { return h.before(ctx, fmt.Sprint(n, " ", call)) },
				}), nil
			}
		}
		h.rig = newRig(t, func(r *rig) {
			r.cfg.Machine = version(1)
			r.cfg.Machines = func(name string) (fsm.Factory, error) { return version(int(name[0] - '0')), nil }
		})
		h.count()
		h.expectCalls("1 open")
		test(t, h)
	})
}

func (h *heirs) before(ctx context.Context, call string) error {
	h.mu.Lock()
	if !strings.HasSuffix(call, "query") {
		h.calls = append(h.calls, call)
	}
	hook := h.hooks[call]
	delete(h.hooks, call)
	h.mu.Unlock()
	if hook == nil {
		return nil
	}
	return hook(ctx)
}

func (h *heirs) on(call string, hook func(context.Context) error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.hooks[call] = hook
}

func (h *heirs) failOnce(call string) {
	h.on(call, func(context.Context) error { return errors.New("told to fail") })
}

// expectCalls checks the calls since the last check.
func (h *heirs) expectCalls(want string) {
	h.t.Helper()
	synctest.Wait()
	h.mu.Lock()
	defer h.mu.Unlock()
	if got := strings.Join(h.calls, ", "); got != want {
		h.t.Errorf("the calls are\n%s, and not\n%s", got, want)
	}
	h.calls = nil
}

func (h *heirs) count() {
	h.t.Helper()
	if h.last++; value(h.mustAdd(h.last, service.Session{})) != h.last {
		h.t.Errorf("the command before %d is lost", h.last)
	}
}

func (h *heirs) state() (s heirloom.State) {
	h.t.Helper()
	a, err := h.g.Query(context.Background(), service.ReadQuery{Consistency: service.Linearizable})
	if err != nil || json.Unmarshal(a.Value, &s) != nil {
		h.t.Errorf("a query gets %s, %v", a.Value, err)
	}
	return s
}

func (h *heirs) commit(machine string) error {
	_, err := h.g.CommitUpgrade(h.t.Context(), machine, 0)
	return err
}

func (h *heirs) ownDir() string {
	return instance.PrefixOf(statefile.ActiveMachine{Since: h.g.Status().Machine.UpgradedAt})
}

func TestTakeoverCopiesNothing(t *testing.T) {
	withHeirs(t, func(t *testing.T, h *heirs) {
		h.g.ExpectUpgrade(t.Context(), "2")
		h.expectCalls("1 offer, 2 open, 2 survey")
		h.count()
		before := h.state()
		h.must(h.commit("2"))
		h.expectCalls("2 prepare, 2 invariant, 2 commit, 2 move in, 1 close")
		f, err := os.Open(h.g.KeptState(t.Context()))
		h.must(err)
		defer f.Close()
		var kept heirloom.State
		if _, text, err := ReadBackup(f, "heirloom", 1000); err != nil || json.Unmarshal(text, &kept) != nil || kept != before {
			t.Errorf("the state from before is %+v, but %s is kept: %v", before, text, err)
		}

		h.count()
		h.must(h.commit("3")) // unexpected, and without migrations
		h.expectCalls("2 offer, 3 open, 3 survey, 3 prepare, 3 commit, 3 move in, 2 close")
		h.count()
		h.expectMachineDirs(h.ownDir())
		time.Sleep(time.Minute) // the snapshot of the new version is written
		want := h.state()
		h.restart()
		if h.expectCalls("3 close, 3 open"); h.state() != want {
			t.Errorf("after a restart the state is %+v, and not %+v", h.state(), want)
		}
	})
}

func TestTakeoverIsRepeatedFromAnOlderSnapshot(t *testing.T) {
	withHeirs(t, func(t *testing.T, h *heirs) {
		h.snapshot()
		h.count()
		h.engine.FailSnapshots(errors.New("no snapshot after the upgrade"))
		h.must(h.commit("2"))
		h.count()
		want := h.state()
		synctest.Wait() // the old version is closed in the background
		h.restart()
		h.expectCalls("1 offer, 2 open, 2 survey, 2 prepare, 2 invariant, 2 commit, 2 move in, 1 close, 2 close, " +
			"1 open, 1 restore, 1 offer, 2 open, 2 survey, 2 prepare, 2 commit, 2 move in, 1 close")
		if got := h.state(); got != want {
			t.Errorf("the state is %+v, and not %+v", got, want)
		}
		h.expectMachineDirs(h.ownDir())
	})
}

func TestAbortedTakeoverEndsTheHeirFirst(t *testing.T) {
	hang := func(ctx context.Context) error {
		<-ctx.Done()
		return ctx.Err()
	}
	for name, c := range map[string]struct {
		call string
		hook func(context.Context) error
		says string
	}{
		"a migration fails":       {"2 prepare", func(context.Context) error { return errors.New("it has failed") }, "it has failed"},
		"the invariant is broken": {"2 invariant", func(context.Context) error { return errors.New("it is broken") }, "it is broken"},
		"the invariant hangs":     {"2 invariant", hang, "in time"},
		"the start hangs":         {"2 open", hang, "in time"},
	} {
		t.Run(name, func(t *testing.T) {
			withHeirs(t, func(t *testing.T, h *heirs) {
				h.on(c.call, c.hook)
				h.on("2 close", func(context.Context) error {
					time.Sleep(time.Minute) // the old machine would notice the open transaction
					return nil
				})
				before := h.state()
				err := h.commit("2")
				if !errors.Is(err, engine.ErrNotUpgraded) || !strings.Contains(err.Error(), c.says) || h.state() != before {
					t.Errorf("%v, and the state is %+v", err, h.state())
				}
				h.count()
				time.Sleep(2 * time.Minute)
				h.expectMachineDirs("machine-0-")
				if s := h.g.Status().Machine; s.Restarts != 0 {
					t.Errorf("%+v", s)
				}
				h.must(h.commit("2"))
				h.count()
			})
		})
	}
}

func TestHeirWaitsOnlySoLong(t *testing.T) {
	withHeirs(t, func(t *testing.T, h *heirs) {
		h.g.ExpectUpgrade(t.Context(), "2")
		time.Sleep(2 * upgradeTimeoutMin)
		h.expectMachineDirs("machine-0-")
		h.mu.Lock()
		slices.Sort(h.calls) // the last two have no order
		h.mu.Unlock()
		h.expectCalls("1 keep, 1 offer, 2 close, 2 open, 2 survey")

		h.g.ExpectUpgrade(t.Context(), "2") // its survey rests on tallies that end with the old machine
		h.onApplier(func(a *applier) { a.machineLost(errors.New("told to die")) })
		h.count()
		h.expectMachineDirs("machine-0-")
	})
}

func TestUpgradeCopiesIfItCannotTakeOver(t *testing.T) {
	for machine, call := range map[string]string{"4": "", "2 survey": "2 survey", "2 commit": "2 commit", "2 move in": "2 move in", "2 offer": "1 offer"} {
		t.Run(machine, func(t *testing.T) {
			withHeirs(t, func(t *testing.T, h *heirs) {
				h.failOnce(call)
				hold := h.g.a.captures.tryReserve(forBackup) // a copy of pages does not wait for it
				err := h.commit(machine[:1])
				hold.Release()
				h.must(err)
				h.count()
				synctest.Wait()
				if !slices.Contains(h.calls, machine[:1]+" restore") {
					t.Errorf("the calls are %q", h.calls)
				}
				h.expectMachineDirs(h.ownDir())
			})
		})
	}
}

func TestOldVersionAnswersNothingFromTheHeirsFile(t *testing.T) {
	withHeirs(t, func(t *testing.T, h *heirs) {
		committed, got := make(chan struct{}), make(chan heirloom.State)
		h.on("1 query", func(context.Context) error {
			<-committed
			return nil
		})
		h.on("2 move in", func(context.Context) error {
			close(committed)
			time.Sleep(time.Second)
			return nil
		})
		go func() { got <- h.state() }()
		synctest.Wait()
		h.must(h.commit("2"))
		if s := <-got; s.Foreign || s.Migrations != 1 {
			t.Errorf("the answer is %+v", s)
		}
	})
}

// Whichever snapshot a replica starts from, the version in it must find its own file or none.
func TestPowerCutsWhileADirectoryPasses(t *testing.T) {
	disk, old, next := memfs.New(), statefile.ActiveMachine{}, statefile.ActiveMachine{Since: 7}
	open := func(dirs *instance.Dirs, dir string, version int) fsm.Opened {
		m := heirloom.New(heirloom.Config{Version: version, Locks: new(heirloom.Locks), Violate: func(what string) { t.Fatal(what) }})
		o, err := dirs.Open(t.Context(), m, dir)
		if err == nil && version == 1 {
			err = m.Restore(t.Context(), fsm.SnapshotInfo{Host: []byte("old")}, strings.NewReader("{}"))
		}
		if err != nil {
			t.Fatal(err)
		}
		return o
	}
	must := func(dir string, err error) string {
		if err != nil {
			t.Fatal(err)
		}
		return dir
	}
	dirs := instance.NewDirs(disk, ".")
	files := must(dirs.Find(old))
	open(dirs, files, 1)
	step := open(dirs, must(storage.MkdirTemp(disk, ".", instance.TrialPrefix)), 2).TakeOver
	take := func(s fsm.TakeOverStep) error {
		_, err := step(t.Context(), fsm.TakeOverRequest{Step: s, Dir: files, Host: []byte("new")})
		return err
	}
	must("", errors.Join(take(fsm.SurveyFiles), take(fsm.PrepareTakeOver)))
	cutPower := func(isPassed bool) {
		for seed := range uint64(40) {
			for version, runs := range map[int]statefile.ActiveMachine{1: old, 2: next} {
				after := instance.NewDirs(disk.Crash(rand.New(rand.NewPCG(seed, 0))), ".")
				if o := open(after, must(after.Find(runs)), version); isPassed && version == 2 && string(o.Host) != "new" {
					t.Fatal("the new version has lost its file")
				}
			}
		}
	}
	disk.Hook(func(memfs.Op) error {
		cutPower(false)
		return nil
	})
	must(dirs.Pass(files, next, func() error { return take(fsm.CommitTakeOver) }))
	cutPower(true)
}
