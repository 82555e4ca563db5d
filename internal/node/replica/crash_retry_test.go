package replica

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/diarchy/diarchy/framework/engine"
	"github.com/diarchy/diarchy/framework/service"
	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/portion"
	"github.com/diarchy/diarchy/internal/node/replica/internal/poison"
)

var fullDisk = &fsm.Crash{Cause: fsm.ByDisk, Text: "database or disk is full"}

func lacksDisk(r *rig) { r.shared.dieWith = fullDisk }

// dieOnThird sets how often, and how, machines die on the third command from now on.
func (r *rig) dieOnThird(times int, with error) {
	r.shared.mu.Lock()
	defer r.shared.mu.Unlock()
	r.shared.dieAt[3], r.shared.dieWith = times, with
}

// machinesIn returns how many machines start in the given time.
func (r *rig) machinesIn(d time.Duration) int {
	before, _ := r.shared.machines()
	time.Sleep(d)
	synctest.Wait()
	after, _ := r.shared.machines()
	return after - before
}

func TestHaltThatBlamesTheNodeEndsByItself(t *testing.T) {
	for name, x := range map[string]struct {
		set    func(*rig)
		blames string
	}{
		"disk":              {lacksDisk, "disk"},
		"durable":           {func(r *rig) { r.shared.dieWith, r.shared.durable = fullDisk, true }, "disk"},
		"memory":            {func(r *rig) { r.shared.dieWith = &fsm.Crash{Cause: fsm.ByMemory} }, "memory"},
		"import":            {func(r *rig) { r.shared.dieWith = &fsm.Crash{Cause: fsm.ByImport} }, "libraries"},
		"an error of Apply": {func(r *rig) { r.shared.dieWith = syscall.ENOSPC }, "disk"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, _ := newHalted(t, x.set)
				_, err := r.add(1, service.Session{})
				text := fmt.Sprint(err)
				if !errors.Is(err, engine.ErrHalted) || !strings.Contains(text, "blames the "+x.blames) || strings.Contains(text, "--skip") {
					t.Error(err)
				}
				if early, late := r.machinesIn(retryPauseMax), r.machinesIn(10*retryPauseMax); early != 5 || late != 10 {
					t.Errorf("%d attempts in the first minute, and %d in the next ten", early, late)
				}
				r.close()
				r.open()
				time.Sleep(time.Hour)
				r.dieOnThird(0, nil)
				time.Sleep(2 * retryPauseMax)
				if s := r.g.Status(); s.Machine.State != "running" || s.Machine.Halted != nil || r.sum() != 11111 {
					t.Errorf("%+v", s)
				}
			})
		})
	}
}

func TestCommandThatFillsTheNodeIsRetriedRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newHalted(t, func(r *rig) { r.shared.dieWith = portion.ErrOutOfMemory })
		if n := r.machinesIn(time.Hour); n != 4 {
			t.Errorf("%d attempts in an hour", n)
		}
		r.close()
		r.dieOnThird(0, nil) // the limit is raised
		r.open()
		time.Sleep(10 * retryPauseMin)
		if s := r.g.Status(); s.Machine.Halted != nil || r.sum() != 11111 {
			t.Errorf("%+v", s)
		}
	})
}

// limitedPlugin is a sumMachine whose process has limits.
type limitedPlugin struct {
	fsm.Machine
	limits string
}

func (m limitedPlugin) Open(ctx context.Context) (fsm.Opened, error) {
	o, err := m.Machine.Open(ctx)
	o.Process = &fsm.Process{Limits: m.limits}
	return o, err
}

func TestHaltIsRetriedOnceForEachNewLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limit := func(r *rig, limits string) {
			r.cfg.Machine = func(ctx context.Context) (fsm.Machine, error) {
				m, err := r.shared.factory(ctx)
				return limitedPlugin{m, limits}, err
			}
		}
		r, _ := newHalted(t, func(r *rig) { limit(r, "low") })
		r.dieOnThird(1, nil) // a second retry would succeed
		restart := func(limits string) *service.HaltedCommand {
			r.close()
			limit(r, limits)
			r.open()
			time.Sleep(time.Hour)
			return r.g.Status().Machine.Halted
		}
		for _, limits := range []string{"low", "higher", "higher"} {
			if h := restart(limits); h == nil || !h.Unanswered { // a skip needs that proof
				t.Fatalf("with the limits %q: %+v", limits, h)
			}
		}
		if h := restart("enough"); h != nil || r.sum() != 11111 {
			t.Errorf("with a sufficient limit: %+v", h)
		}
	})
}

func TestQueryThatFillsTheNodeIsNotRepeated(t *testing.T) {
	err := new(readBatch).checkAnswer(nil, errors.Join(fsm.ErrLost, portion.ErrOutOfMemory), 0)
	if !errors.Is(err, engine.ErrConflict) {
		t.Error(err)
	}
}

func TestRetriesEndIfTheCommandIsToBlameAfterAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newHalted(t, lacksDisk)
		r.dieOnThird(always, &fsm.Crash{Cause: fsm.ByException})
		time.Sleep(time.Minute)
		if h := r.g.Status().Machine.Halted; h == nil || h.NodeFault != "" || r.machinesIn(time.Hour) != 0 {
			t.Errorf("%+v", h)
		}
	})
}

func TestOneKillDoesNotEndTheRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newHalted(t, lacksDisk)
		r.dieOnThird(1, nil)
		time.Sleep(time.Minute)
		if got := r.sum(); got != 11111 {
			t.Errorf("sum %d", got)
		}
	})
}

// The disk gets room while the leader asks the members, and while its decision is not committed.
func TestNoRetryCrossesADecision(t *testing.T) {
	for _, waits := range []string{"for a member", "for its commit"} {
		synctest.Test(t, func(t *testing.T) {
			r, _ := newHalted(t, func(r *rig) {
				r.shared.dieWith, r.engine.Members = fullDisk, []engine.Member{{ID: "b", Suffrage: engine.Learner}}
				r.cfg.FreshPeerState = func(context.Context, engine.NodeID) (service.ReplicaStatus, bool) {
					if waits == "for a member" {
						time.Sleep(3 * retryPauseMin)
					}
					return r.g.Status(), true
				}
			})
			r.dieOnThird(0, nil)
			if waits == "for its commit" {
				r.engine.Hold()
				time.AfterFunc(time.Hour, r.engine.Release)
			}
			before, _ := r.shared.machines()
			r.must(r.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true}))
			if after, _ := r.shared.machines(); r.sum() != 11011 || after != before {
				t.Errorf("it waits %s: sum %d, and %d more machines", waits, r.sum(), after-before)
			}
		})
	}
}

func TestDecisionWaitsForARetry(t *testing.T) {
	for _, survives := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r, _ := newHalted(t, lacksDisk)
			entered, unblock := r.shared.block("apply", false)
			if <-entered; survives {
				r.dieOnThird(0, nil)
			}
			time.AfterFunc(time.Second, unblock)
			err := r.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true})
			if sum := r.sum(); survives && (!errors.Is(err, engine.ErrConflict) || sum != 11111) || !survives && (err != nil || sum != 11011) {
				t.Errorf("survives=%v: sum %d, %v", survives, sum, err)
			}
		})
	}
}

// A restarted replica reports its halt while its machine still replays the commands before it.
func TestDecisionDuringAReplayIsAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, _ := newHalted(t, nil)
		r.close()
		entered, unblock := r.shared.block("apply", false)
		r.open()
		<-entered
		r.engine.Hold()
		resolved := make(chan error)
		go func() { resolved <- r.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true}) }()
		synctest.Wait()
		unblock()
		synctest.Wait()
		r.engine.Release()
		if r.must(<-resolved); r.sum() != 11011 {
			t.Errorf("the sum is %d", r.sum())
		}
	})
}

func TestNoRetryDisturbsATrial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newHaltedWithUpgrade(t, lacksDisk)
		machines := v.cfg.Machines
		v.g.cfg.Machines = func(name string) (fsm.Factory, error) { time.Sleep(retryPauseMax); return machines(name) }
		before, _ := v.shared.machines()
		_, _, err := Trial{Machine: "sum@2", At: 3}.Run(t.Context(), v.g)
		if after, _ := v.shared.machines(); err != nil || after != before || v.g.Status().Machine.State != "halted" {
			t.Errorf("%v, and %d more machines", err, after-before)
		}
	})
}

// A durable machine has stored the command, and no snapshot can replace its data. It learns of the decision
// while it runs, or when it starts.
func TestMemberUndoesWhatAnOperatorHasSkipped(t *testing.T) {
	for _, skips := range []bool{false, true} {
		for _, away := range []bool{false, true} {
			t.Run(fmt.Sprint("skips=", skips, " away=", away), func(t *testing.T) {
				set := func(r *rig) { r.cfg.SkipsCrashes = func() bool { return skips } }
				skipping(t, &brittles{durable: true}, set, func(t *testing.T, r *skipRig) {
					r.engine.Lead(false)
					at := r.foreign("a", "fine here", "b")
					if time.Sleep(time.Second); away {
						r.close()
					}
					if r.engine.Append(decided(poison.Decision{Number: 2, At: at + 1})); away {
						r.open()
					}
					time.Sleep(time.Minute)
					r.expect("state", r.read(service.Stale), "a", "b")
				})
			})
		}
	}
}

func TestSkipWithoutProofNeedsTheOperatorsConsent(t *testing.T) {
	for name, x := range map[string]struct {
		fresh   func() (service.ReplicaStatus, bool)
		refusal string
		yields  bool
	}{
		"silent":   {func() (service.ReplicaStatus, bool) { return running(1), false }, "node b does not answer", true},
		"executed": {func() (service.ReplicaStatus, bool) { return running(1000), true }, "node b has executed", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, _ := newHalted(t, func(r *rig) {
				r.engine.Members = []engine.Member{{ID: "b", Suffrage: engine.Learner}}
				r.cfg.PeerState = func(engine.NodeID) (service.ReplicaStatus, bool) { return running(1), true } // seconds old
				r.cfg.FreshPeerState = func(context.Context, engine.NodeID) (service.ReplicaStatus, bool) { return x.fresh() }
			})
			last := r.g.EngineStatus().Last
			err := r.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true})
			if !errors.Is(err, engine.ErrConflict) || !strings.Contains(err.Error(), x.refusal) || r.g.EngineStatus().Last != last ||
				strings.Contains(err.Error(), "--i-accept-loss") != x.yields {
				t.Errorf("%s: %v", name, err)
			}
			if err := r.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true, AcceptLoss: true}); (err == nil) != x.yields {
				t.Errorf("%s, with consent: %v", name, err)
			}
		})
	}
}

// The only replica has acknowledged the command, and lacks the disk to replay it.
func TestSkipOfWhatTheLeaderHasAcknowledgedIsRefused(t *testing.T) {
	for _, restart := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil)
			r.commitTogether(3, r.session(1))()
			if r.dieOnThird(always, fullDisk); restart {
				r.close()
				r.open()
			} else {
				r.g.StandAside()
				time.Sleep(time.Second)
				r.g.ComeBack()
			}
			time.Sleep(time.Minute)
			err := r.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true})
			says := map[bool]string{false: "an earlier state machine", true: "node self may have executed it before a restart"}[restart]
			if !strings.Contains(fmt.Sprint(err), "command 3 may have been acknowledged: "+says) {
				t.Errorf("restart=%v: %v", restart, err)
			}
		})
	}
}

// A plugin that is killed in a replay says nothing against the command, whereas an exception does.
func TestSkipOfWhatAPluginIsKilledAtInAReplayIsRefused(t *testing.T) {
	for death, refused := range map[error]bool{errors.New("killed"): true, &fsm.Crash{Cause: fsm.ByException}: false} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig(t, nil)
			r.reopen("a")
			r.commitTogether(3, r.session(1))()
			r.dieOnThird(always, death)
			r.reopen("a")
			time.Sleep(time.Minute)
			err := r.g.Resolve(t.Context(), service.Resolution{At: 3, Skip: true})
			if refused != strings.Contains(fmt.Sprint(err), "may have been acknowledged") || !refused && err != nil {
				t.Errorf("%v: %v", death, err)
			}
		})
	}
}
