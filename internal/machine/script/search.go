package script

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/diarchy/diarchy/fsm"
	"github.com/diarchy/diarchy/internal/machine/crowd"
)

// Search runs scripts that a seed decides, with so many commands in all, until one fails. With Old, each
// script has an upgrade, and no twin: versions may answer differently.
func (r Runner) Search(ctx context.Context, seed uint64, commands int) error {
	return r.eachScript(seed, commands, func(r Runner, w *writer) error {
		return r.perform(ctx, r.Old == nil, func(x *run) error { return w.write(ctx, x) })
	})
}

// SearchDifference is like Search, but looks for an answer that an upgrade changes. All commands come
// from the old version, like those of today's clients.
func (r Runner) SearchDifference(ctx context.Context, seed uint64, commands int) error {
	old := Runner{Old: r.Old, Commands: r.Commands, New: func(ctx context.Context) (Player, error) { return r.start(ctx, true) }}
	return r.eachScript(^seed, commands, func(r Runner, w *writer) error {
		err := old.perform(ctx, false, func(x *run) error { return w.write(ctx, x) })
		if f, ok := errors.AsType[*Failure](err); ok {
			return fmt.Errorf("%w: %w", ErrOld, f.Err)
		} else if err != nil {
			return err
		}
		return r.Play(ctx, w.done)
	})
}

// With Runner.Reuse, the first scripts get new machines, and each further round of scripts shares a pool. What a machine
// has run before therefore depends only on the seed.
const (
	scriptsOnNewMachines = 10
	scriptsInRound       = 10
)

// An attempt is one script of a search.
type attempt struct {
	number, commands int
	err              error
	sent             [][]byte // to the new version
}

func (a *attempt) isFault() bool { return a.err != nil && !errors.Is(a.err, ErrOld) }

func (a *attempt) run(r Runner, seed uint64, try func(Runner, *writer) error) {
	w := &writer{random: rand.New(rand.NewPCG(seed, uint64(a.number))), commands: a.commands}
	a.err = try(r, w)
	a.sent = w.sent[w.sentToOld:]
}

// eachScript returns the error of the first script that fails, however many run at once. It passes over the scripts on which
// the old version fails, unless these are all: an upgrade is often meant to mend that.
func (r Runner) eachScript(seed uint64, commands int, try func(Runner, *writer) error) error {
	lengths := [...]int{20, 50, 100, 100, 300} // a short script is the quickest to shrink
	var all []*attempt
	for i := 0; commands > 0; i++ {
		all = append(all, &attempt{number: i, commands: min(commands, lengths[i%len(lengths)])})
		commands -= all[i].commands
	}
	alone := len(all)
	if r.Reuse && r.Old == nil {
		alone = min(alone, scriptsOnNewMachines)
	}
	rounds := slices.AppendSeq(slices.Collect(slices.Chunk(all[:alone], 1)), slices.Chunk(all[alone:], scriptsInRound))
	var taken atomic.Int64
	var found atomic.Bool
	work := func() {
		for !found.Load() { // a round that is taken is always run, so no script before a fault is left out
			i := int(taken.Add(1) - 1)
			if i >= len(rounds) {
				return
			}
			if !r.passes(rounds[i], seed, try) {
				found.Store(true)
			}
		}
	}
	var others sync.WaitGroup
	for range r.Parallel - 1 {
		others.Go(work)
	}
	work()
	others.Wait()
	return r.conclude(all)
}

// passes runs a round's scripts up to the first fault. Only one on new machines counts, because a replay must show it too.
func (r Runner) passes(round []*attempt, seed uint64, try func(Runner, *writer) error) bool {
	machines, reusing := &pool{start: r.New}, r
	reusing.New = machines.take
	defer machines.close()
	for _, a := range round {
		if len(round) > 1 {
			a.run(reusing, seed, try)
			if a.err == nil {
				continue
			}
			machines.close()
		}
		a.run(r, seed, try)
		if a.isFault() {
			return false
		}
	}
	return true
}

func (r Runner) conclude(all []*attempt) error {
	for _, a := range all {
		if r.Sent != nil {
			r.Sent(a.sent)
		}
		if a.isFault() {
			return a.err
		}
	}
	if len(all) == 0 || slices.ContainsFunc(all, func(a *attempt) bool { return a.err == nil }) {
		return nil
	}
	return all[len(all)-1].err
}

// A writer makes one script while it runs, so that its steps can depend on the state.
type writer struct {
	*run
	random   *rand.Rand
	commands int
	sent     [][]byte
	// sentToOld counts the commands before the upgrade.
	sentToOld int
	// The chances of each kind of step, in percent. Each script has its own, because one kind can keep
	// another from ever getting far: no attempt times out if workers end all the time.
	fromState, again, wait, end int
}

func (w *writer) happens(percent int) bool { return w.random.IntN(100) < percent }
func (w *writer) oneOf(all ...int) int     { return all[w.random.IntN(len(all))] }

func (w *writer) write(ctx context.Context, x *run) error {
	w.run, w.fromState, w.again, w.wait, w.end = x, w.oneOf(20, 60, 90), w.oneOf(0, 10, 30), w.oneOf(2, 15, 40), w.oneOf(0, 30, 100)
	callers := crowd.New(x.player.Opened.Capabilities, w.random.Uint64())
	upgradeAt, restores := w.random.IntN(w.commands), w.oneOf(0, 2, 4)
	for i := range w.commands {
		err := w.command(ctx, &callers)
		switch had := x.player.Opened.Capabilities; {
		case err != nil:
		case x.isOld && i == upgradeAt:
			err = x.do(ctx, Step{Kind: Upgrade})
			if has := x.player.Opened.Capabilities; has.Callers != had.Callers {
				callers = crowd.New(has, w.random.Uint64())
			}
		case !x.isOld && w.random.IntN(w.commands) < restores:
			err = x.do(ctx, Step{Kind: Restore})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// command adds a command, and perhaps a tick and notices before it.
func (w *writer) command(ctx context.Context, callers *crowd.Crowd) error {
	s := Step{Kind: Command, Entry: fsm.Entry{Index: w.index + 1, Time: w.nextTime()}}
	if w.happens(60) {
		s.Kind = Joined
	}
	// The client chooses first, so its command can cross a deadline or a notice.
	if err := w.choose(ctx, &s); err != nil {
		return err
	}
	w.sent = append(w.sent, s.Data)
	if w.isOld {
		w.sentToOld++
	}
	if w.player.Opened.Capabilities.Ticks && w.due != 0 && w.due <= s.Time && w.happens(70) {
		if err := w.do(ctx, Step{Kind: Tick, Entry: fsm.Entry{Time: max(w.due, w.time)}}); err != nil {
			return err
		}
	}
	if w.player.Opened.Capabilities.LateTimers && w.due != 0 && w.due <= w.time && w.happens(70) {
		if err := w.do(ctx, Step{Kind: Tick, Entry: fsm.Entry{Time: w.time}, Late: w.oneOf(1, 2, 100)}); err != nil {
			return err
		}
	}
	before := w.time
	if !w.happens(w.end) {
		before = s.Time // a crowd gives notices only if time has passed
	}
	return callers.Run([]fsm.Entry{s.Entry}, before, func(b fsm.Batch) ([]fsm.Result, error) {
		step := Step{Kind: Tick, Entry: fsm.Entry{Time: b.Time}, Notices: b.Notices}
		if len(b.Entries) > 0 {
			step, step.Caller = s, b.Entries[0].Caller
		}
		if err := w.do(ctx, step); err != nil {
			return nil, err
		}
		return []fsm.Result{*w.results[len(w.results)-1]}, nil
	})
}

// nextTime mostly lets little time pass. Otherwise it aims at the machine's deadline, or makes an outage.
func (w *writer) nextTime() int64 {
	const deadlineMax = int64(100 * 24 * time.Hour) // so that the time of a script cannot overflow
	switch {
	case !w.happens(w.wait):
		return w.time + int64(w.oneOf(0, 1, 10, 100))*int64(time.Millisecond)
	case w.due > w.time && w.due-w.time < deadlineMax && w.happens(80):
		return w.due + int64(w.oneOf(-1, 0, 0, int(time.Millisecond)))
	}
	return w.time + int64(w.oneOf(1, 60, 3600, 24*3600))*int64(time.Second)
}

func (w *writer) choose(ctx context.Context, s *Step) (err error) {
	const recent = 12
	switch o := w.player.Opened; {
	case len(w.sent) > 0 && w.happens(w.again): // a retry that no session can recognize
		s.Data = w.sent[len(w.sent)-1-w.random.IntN(min(len(w.sent), recent))]
	case o.Next != nil && (w.happens(w.fromState) || o.Commands == nil && len(w.Commands) == 0):
		s.drawn = w.random.Uint64() | 1
		s.Data, err = w.draw(ctx, o.Next, s.drawn)
	case len(w.Commands) > 0:
		s.Data = w.Commands[w.random.IntN(len(w.Commands))]
	case o.Commands != nil:
		s.Data, err = w.draw(ctx, o.Commands, w.random.Uint64())
	default:
		err = ErrNoCommands
	}
	return err
}

// ErrNoCommands is the error of a search for which neither the Runner nor the machine has commands.
var ErrNoCommands = errors.New("there are no commands for scripts: the machine needs examples, or a corpus")

var errExamples = errors.New("the machine cannot make a command")

func (x *run) draw(ctx context.Context, from fsm.Examples, seed uint64) ([]byte, error) {
	var one [][]byte
	err := Call(ctx, "it", x.player.Timeout, func(ctx context.Context) (err error) {
		if one, err = from(ctx, seed, 1); err == nil && len(one) != 1 {
			err = fmt.Errorf("1 requested, %d returned", len(one))
		}
		return err
	})
	if err != nil {
		return nil, x.fail(fmt.Errorf("%w: %w", errExamples, err))
	}
	return one[0], nil
}
